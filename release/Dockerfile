# Build this in the unpacked archive. image/assemble lists what the image holds.
#   docker build -t ottla .
#   docker run -p 9092:9092 -p 127.0.0.1:8081:8081 -v ottla:/var/lib/ottla ottla
FROM debian:stable-slim AS build
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates
COPY ottla image/ /source/
RUN /source/assemble /source/ottla /image

FROM scratch
COPY --from=build /image /
COPY LICENSE-* THIRD-PARTY-NOTICES /usr/share/doc/ottla/
USER 1000:1000
WORKDIR /var/lib/ottla
VOLUME /var/lib/ottla
EXPOSE 9092 8081
# Selects the image's defaults, which yield to every variable and mounted file.
ENV OTTLA_IN_IMAGE=true
ENTRYPOINT ["/usr/bin/ottla-entrypoint"]
CMD ["start"]
