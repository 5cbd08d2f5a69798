# The same file on every host.
cluster_id: orders
name: Orders
environment: PROD
regions: [region-1]
# Number of standbys that must acknowledge each commit.
synchronous_standbys: 1
nodes:
  # hostname, agent_port and postgres_port are the address that other nodes connect to.
  - {node_id: node-1, hostname: 10.0.0.1, role: primary, region: region-1, site: site-a}
  - {node_id: node-2, hostname: 10.0.0.2, role: secondary, region: region-1, site: site-b}
  - {node_id: node-3, hostname: 10.0.0.3, role: secondary, region: region-1, site: site-c}
