services:
  reader:
    ports: ["8010:80"]
    environment:
      LOG_LEVEL: debug
