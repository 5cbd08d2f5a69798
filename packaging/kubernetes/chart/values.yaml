# The image from packaging/container/build, in your registry.
image: localhost/quorate
imagePullSecrets: []

storage:
  # Empty for the default class. Its volumes must be block devices or local disks with ext4, XFS, Btrfs or ZFS.
  className: ""
  data: 20Gi
  # The agent's state includes saved WAL, and must never fill up.
  state: 12Gi
  plane: 4Gi

# No two pods share a value of this node label. With `spread: preferred`, they may.
topologyKey: kubernetes.io/hostname
spread: required
nodeSelector: {}
tolerations: []

# A CPU limit on the database's container throttles its agent too, which can cost the primary its lease.
resources:
  database: {requests: {cpu: 250m, memory: 512Mi}}
  plane: {requests: {cpu: 100m, memory: 256Mi}}
  proxy: {requests: {cpu: 50m, memory: 64Mi}}

clusterDomain: cluster.local
