# Schedules: those of Warren, and files for swarm-cronjob.
services:
  report:
    image: report
    command: ["--all"]
    restart: always
    deploy:
      mode: replicated
      replicas: 2
      labels: {team: shop}
    x-warren:
      schedule: {cron: 0 3 * * *, paused: false}
      limit-memory: 64m
  cleanup:
    image: cleanup
    x-warren:
      schedule:
        cron: "@every 10m"
        timezone: Europe/Berlin
        overlap: replace
        missed: skip
        paused: true
    deploy: {mode: global}
  date:
    image: busybox
    command: date
    deploy:
      mode: replicated
      replicas: 0
      labels:
        - "swarm.cronjob.enable=true"
        - "swarm.cronjob.schedule=0 30 2 ? * 1-5"
        - "swarm.cronjob.skip-running=true"
        - "swarm.cronjob.registry-auth=true"
        - "swarm.cronjob.replica=2"
      restart_policy:
        condition: none
      update_config: {order: start-first}
  tokyo:
    image: busybox
    deploy:
      replicas: 0
      labels:
        swarm.cronjob.enable: "true"
        swarm.cronjob.schedule: CRON_TZ=Asia/Tokyo 5/10 * * * *
        swarm.cronjob.replicas: "5"
      restart_policy: {condition: none}
  prune:
    image: docker
    deploy:
      mode: global
      labels: {swarm.cronjob.enable: "true", swarm.cronjob.schedule: "*/10 * * * * *", swarm.cronjob.skip-running: "false"}
      restart_policy: {condition: none}
  off:
    image: busybox
    deploy:
      replicas: 0
      labels: {swarm.cronjob.enable: "false", swarm.cronjob.schedule: "* * * * *"}
  swarm-cronjob:
    image: crazymax/swarm-cronjob:1.14
    environment: ["TZ=Europe/Paris"]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
