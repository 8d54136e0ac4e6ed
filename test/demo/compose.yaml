services:
  web:
    image: ${REGISTRY}/hello:1
    command: shop db:5432
    ports: ["8080:8080"]
    depends_on: {db: {condition: service_healthy}}
    deploy: {replicas: 3}
  db:
    image: ${REGISTRY}/postgres:15
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: {test: "psql -c 'SELECT 1'", interval: 5s, start_period: 2m, start_interval: 500ms}
    deploy: {placement: {constraints: [node.hostname == m3]}}
volumes:
  data:
