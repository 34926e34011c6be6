services:
  status:
    image: nginx:alpine
    volumes:
      - ./html:/usr/share/nginx/html:ro
