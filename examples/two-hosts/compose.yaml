# One application on two hosts: the profile `front` runs on one, and `back` on the other.
# docs/containers.md walks through it.
name: shop

x-app: &app
  image: python:3.15-slim
  volumes: [".:/app:ro"]
  restart: unless-stopped
  stop_signal: SIGINT
  # The name server that knows the containers of all hosts.
  dns: 169.254.1.1

services:
  web:
    <<: *app
    profiles: [front]
    command: python3 /app/shop.py web
    ports: ["${PORT:-8080}:8000"]
    networks: [private, shared]

  api:
    <<: *app
    profiles: [back]
    command: python3 /app/shop.py api
    deploy: {replicas: 2}
    networks: [private, shared]

  db:
    image: redis:7
    profiles: [back]
    command: redis-server --dir /data --appendonly yes --appendfsync always --protected-mode no
    volumes: ["data:/data"]
    restart: unless-stopped
    networks: [private]

networks:
  # An ordinary bridge. Each host has its own.
  private: {}
  shared:
    name: ${NETWORK:-weave}
    external: true

volumes:
  data: {}
