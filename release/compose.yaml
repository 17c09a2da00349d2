# docker compose up: programs on this machine connect to localhost:9092, other services of this file to ottla:29092.
services:
  ottla:
    build: .
    # The console, the schema registry and connectors: http://localhost:8081, or http://ottla:8081.
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:8081:8081"]
    environment:
      KAFKA_LISTENERS: PLAINTEXT://:9092,INSIDE://:29092
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://localhost:9092,INSIDE://ottla:29092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,INSIDE:PLAINTEXT
    volumes: ["data:/var/lib/ottla"]
    # services with "depends_on: {ottla: {condition: service_healthy}}" start when it serves
    healthcheck:
      test: [CMD, /usr/bin/ottla, topics, --list, --bootstrap-server, "localhost:9092"]
      interval: 2s
volumes:
  data:
