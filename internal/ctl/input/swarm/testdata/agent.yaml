services:
  probe:
    image: probe:1
    networks:
      shop_back: {}
    deploy:
      mode: replicated-job
      replicas: 5
    x-warren:
      max-concurrent: 2
networks:
  shop_back:
    external: true
