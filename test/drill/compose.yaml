services:
  api:
    image: ${REGISTRY}/${API_IMAGE:-hello:1}
    command: ${API_COMMAND:-ledger db:5432 etcd.1:2379 etcd.2:2379 etcd.3:2379}
    environment: {VERSION: "${RELEASE}"}
    ports: ["8080:8080"]
    depends_on:
      migrate: {condition: service_completed_successfully}
      db: {condition: service_healthy}
      etcd: {condition: service_started}
    deploy:
      replicas: ${API_REPLICAS:-4}
      update_config: {parallelism: 2, monitor: 2s}
    x-warren: {routes: [shop.internal=8080], health-http: 8080/ping/, health-interval: 5s}
  migrate:
    image: ${REGISTRY}/hello:1
    command: ${MIGRATE_COMMAND:-migrate db:5432}
    environment: {VERSION: "${RELEASE}"}
    restart: "no"
    depends_on: {db: {condition: service_healthy}}
  db:
    image: ${REGISTRY}/${DB_IMAGE:-postgres:15}
    environment: {SETTINGS: "${DB_SETTINGS}"}
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: {test: "psql -h 127.0.0.1 -c 'SELECT 1'", interval: 15s, start_period: 3m, start_interval: 1s}
    deploy:
      placement: {constraints: [node.labels.db == yes]}
      update_config: {monitor: 2s}
  etcd:
    image: ${REGISTRY}/etcd:3
    environment:
      SETTINGS: "${ETCD_SETTINGS}"
      ETCD_NAME: "etcd-{{.Task.Slot}}"
      ETCD_DATA_DIR: /data
      ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: "http://etcd.{{.Task.Slot}}:2380"
      ETCD_ADVERTISE_CLIENT_URLS: "http://etcd.{{.Task.Slot}}:2379"
      ETCD_INITIAL_CLUSTER: etcd-1=http://etcd.1:2380,etcd-2=http://etcd.2:2380,etcd-3=http://etcd.3:2380
      # A fifth of the default number of heartbeats saves processor time.
      ETCD_HEARTBEAT_INTERVAL: 500
      ETCD_ELECTION_TIMEOUT: 2500
    volumes: ["etcd:/data"]
    deploy:
      replicas: 3
      placement: {max_replicas_per_node: 1, constraints: [node.role == manager]}
      update_config: {delay: 5s, monitor: 2s}
volumes:
  data:
  etcd: {name: "etcd-{{.Task.Slot}}"}
