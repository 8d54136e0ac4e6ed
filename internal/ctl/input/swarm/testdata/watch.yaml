services:
  exporter:
    image: prom/node-exporter:latest
    network_mode: host
    deploy:
      mode: global
