# Three nodes, each with a plane. docs/start/containers.md has the commands.
x-node: &node
  image: localhost/quorate
  restart: unless-stopped
  # The agent waits up to 40 s for PostgreSQL to stop.
  stop_grace_period: 50s
  shm_size: 256m
  networks: [quorate]

services:
  db1:
    <<: *node
    hostname: db1
    volumes: ["./cluster/nodes/db1:/config:ro", "db1-state:/var/lib/quorate", "db1-data:/var/lib/postgresql"]
  db2:
    <<: *node
    hostname: db2
    volumes: ["./cluster/nodes/db2:/config:ro", "db2-state:/var/lib/quorate", "db2-data:/var/lib/postgresql"]
  db3:
    <<: *node
    hostname: db3
    volumes: ["./cluster/nodes/db3:/config:ro", "db3-state:/var/lib/quorate", "db3-data:/var/lib/postgresql"]

networks:
  quorate: {name: quorate}

volumes: {db1-state: {}, db1-data: {}, db2-state: {}, db2-data: {}, db3-state: {}, db3-data: {}}
