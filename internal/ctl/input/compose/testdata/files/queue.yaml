# Three peers of a message queue with a volume for each, and files on a file server.
services:
  queue:
    image: rabbitmq:4
    hostname: "queue-{{.Task.Slot}}"
    volumes:
      - data:/var/lib/rabbitmq
      - shared:/shared
    ulimits: {nofile: {soft: 65536, hard: 65536}, nproc: 4096}
    sysctls: [net.core.somaxconn=1024]
    cap_add: [NET_ADMIN]
    cap_drop: [MKNOD]
    security_opt: ["no-new-privileges:true"]
    init: true
    tty: true
    stdin_open: true
    read_only: true
    shm_size: 256m
    dns: 10.0.0.53
    dns_search: [example.com]
    dns_opt: ["ndots:2"]
    extra_hosts: ["printer:10.0.0.9", "host.docker.internal:host-gateway"]
    devices: ["/dev/ttyUSB0:/dev/ttyACM0:rw"]
    stop_signal: sigint
    deploy:
      replicas: 3
      endpoint_mode: dnsrr
      placement: {max_replicas_per_node: 1}
  agent:
    image: agent
    network_mode: host
    pid: host
    privileged: true
    gpus: all
    logging: {driver: none}
    restart: unless-stopped
  backup:
    image: backup
    logging: {driver: fluentd, options: {fluentd-address: "localhost:24224", fluentd-async: "true", tag: "backup.{{.Name}}", cache-max-file: 5, cache-disabled: "true"}}
    networks: [outside]
    restart: "no"
    profiles: [tools]
networks:
  outside: {external: true, name: host}
volumes:
  data: {name: "queue-{{.Task.Slot}}"}
  shared:
    driver: local
    driver_opts: {type: nfs, o: "addr=10.0.0.7,nolock,soft,rw", device: ":/srv/shared"}
