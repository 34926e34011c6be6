FROM busybox AS builder
ARG TITLE
WORKDIR /src
COPY . .
RUN echo -n "$TITLE: $(cat *.txt)" > index.html

FROM busybox AS production
COPY --from=builder --chown=nginx /src/index.html /www/
USER nginx
CMD ["httpd", "-f", "-p", "8000", "-h", "/www"]

FROM builder AS development
CMD ["false"]
