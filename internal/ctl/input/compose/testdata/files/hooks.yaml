services:
  app:
    image: shop:${TAG}
    command: serve
    read_only: true
    cap_add: [NET_ADMIN]
    environment: [MODE=production, LEVEL=info, UNSET]
    env_file: shop.env
    tmpfs: /tmp
    volumes: ["data:/data:ro"]
    secrets: [password]
    deploy: {resources: {limits: {cpus: "0.5"}}}
    pre_start:
      - command: ./manage.py migrate
        environment: [LEVEL=debug]
        secrets: [admin]
        mem_limit: 1g
      - image: busybox
        command: sh -c 'chown -R 1000:1000 /data'
        user: root
        read_only: false
        cap_add: [SYS_ADMIN]
        network_mode: none
        volumes: ["data:/data", "seed:/seed:ro"]
        per_replica: true
    post_start:
      - command: ./register --name "shop one"
        user: root
        privileged: true
        working_dir: /srv
        environment: [TAG, ROLE=web]
    pre_stop:
      - command: [./flush]
volumes:
  data:
  seed:
secrets:
  password: {file: db-password.txt}
  admin: {file: db-password.txt}
