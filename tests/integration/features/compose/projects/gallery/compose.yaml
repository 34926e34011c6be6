services:
  app:
    image: example/gallery:${VERSION:-1}
    init: true
    restart: always
    volumes:
      - public:/app/public

  web:
    image: nginx:alpine
    restart: always
    ports: ["8008:80"]
    volumes:
      - public:/usr/share/nginx/html:ro
    depends_on: [app]

  # Its data is only in the VOLUME of its image.
  cache:
    image: redis:7
    restart: always
    command: --save 60 1 --maxmemory ${VERSION:-1}00mb

volumes:
  public:
