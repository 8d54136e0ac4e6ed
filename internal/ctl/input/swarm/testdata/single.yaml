services:
  registry:
    image: registry:2
    volumes:
      - type: volume
        source: images
        target: /var/lib/registry
    deploy:
      replicas: 1
volumes:
  images:
    name: images
    driver_opts:
      device: :/export/images
      o: addr=10.0.0.5,rw
      type: nfs
