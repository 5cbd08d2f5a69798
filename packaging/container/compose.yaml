# Three PostgreSQL nodes, each with a plane, and a proxy. The profile `redis` adds the same for Redis.
# docs/start/containers.md has the commands.
x-node: &node
  image: localhost/quorate
  restart: unless-stopped
  # The agent waits up to 40 s for the server to stop.
  stop_grace_period: 50s
  shm_size: 256m
  # The agent must get a CPU on a busy host.
  cap_add: [SYS_NICE]
  healthcheck: {test: [CMD, quorate-node, ready], interval: 5s, start_period: 60s}
  networks: [quorate]

x-proxy: &proxy
  image: localhost/quorate
  restart: unless-stopped
  user: haproxy
  networks: [quorate]

services:
  db1:
    <<: *node
    hostname: db1
    volumes: ["./cluster/nodes/db1:/config:ro", "db1-state:/var/lib/quorate", "db1-data:/var/lib/postgresql", "backups:/var/lib/pgbackrest"]
  db2:
    <<: *node
    hostname: db2
    volumes: ["./cluster/nodes/db2:/config:ro", "db2-state:/var/lib/quorate", "db2-data:/var/lib/postgresql", "backups:/var/lib/pgbackrest"]
  db3:
    <<: *node
    hostname: db3
    volumes: ["./cluster/nodes/db3:/config:ro", "db3-state:/var/lib/quorate", "db3-data:/var/lib/postgresql", "backups:/var/lib/pgbackrest"]
  proxy:
    <<: *proxy
    command: [quorate-proxy, "5432", db1, db2, db3]
    ports: ["127.0.0.1:5000:5000"]

  r1:
    <<: *node
    profiles: [redis]
    hostname: r1
    volumes: ["./redis/nodes/r1:/config:ro", "r1-state:/var/lib/quorate", "r1-data:/var/lib/postgresql"]
  r2:
    <<: *node
    profiles: [redis]
    hostname: r2
    volumes: ["./redis/nodes/r2:/config:ro", "r2-state:/var/lib/quorate", "r2-data:/var/lib/postgresql"]
  r3:
    <<: *node
    profiles: [redis]
    hostname: r3
    volumes: ["./redis/nodes/r3:/config:ro", "r3-state:/var/lib/quorate", "r3-data:/var/lib/postgresql"]
  redis-proxy:
    <<: *proxy
    profiles: [redis]
    command: [quorate-proxy, "6379", r1, r2, r3]
    ports: ["127.0.0.1:6000:5000"]

networks:
  quorate: {name: quorate}

volumes: {db1-state: {}, db1-data: {}, db2-state: {}, db2-data: {}, db3-state: {}, db3-data: {}, backups: {},
  r1-state: {}, r1-data: {}, r2-state: {}, r2-data: {}, r3-state: {}, r3-data: {}}
