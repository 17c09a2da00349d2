# The program, the libraries it is linked with, and nothing else.
#   docker build -t ottla .
#   docker run -p 9092:9092 -v ottla:/var/lib/ottla ottla
FROM debian:stable-slim AS build
COPY ottla /usr/bin/
# whichever --user runs it may write there, and where Compose files for Kafka's images put data
RUN install -d -m 1777 /image/var/lib/ottla /image/tmp /image/var/lib/kafka/data /image/bitnami/kafka/data \
 && cp -L --parents /usr/bin/ottla $(ldd /usr/bin/ottla | grep -o '/[^ ]*') /image

FROM scratch
COPY --from=build /image /
USER 1000:1000
WORKDIR /var/lib/ottla
VOLUME /var/lib/ottla
EXPOSE 9092 8081
# Selects the image's defaults, which yield to every variable and mounted file.
ENV OTTLA_IN_IMAGE=true
ENTRYPOINT ["/usr/bin/ottla"]
CMD ["start"]
