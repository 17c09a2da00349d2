# Build this in a clone, where it compiles Ottla, or in the unpacked archive, which has the binary.
# image/assemble, in a clone below release, lists what the image holds.
#   docker build -t ottla .
#   docker run -p 127.0.0.1:9092:9092 -p 127.0.0.1:8081:8081 -v ottla:/var/lib/ottla ottla
# The archive's copy of this file names debian:stable-slim here.
ARG BUILDER=rust:1-slim
FROM $BUILDER AS build
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates python3
WORKDIR /source
COPY . .
# `--build-arg PROFILE=quick` compiles sooner, and optimises only a record's path through the broker.
ARG PROFILE=release
RUN if [ -f Cargo.toml ]; then \
      cargo build --locked --profile "$PROFILE" -p ottla --bin ottla && \
      release/notices "$(rustc --print host-tuple)" > THIRD-PARTY-NOTICES && \
      mv "target/$PROFILE/ottla" release/image . && rm -r target; \
    fi
RUN image/assemble ./ottla /image

FROM scratch
COPY --from=build /image /
COPY --from=build /source/LICENSE-* /source/THIRD-PARTY-NOTICES /usr/share/doc/ottla/
USER 1000:1000
WORKDIR /var/lib/ottla
VOLUME /var/lib/ottla
EXPOSE 9092 8081
# Selects the image's defaults, which yield to every variable and mounted file.
ENV OTTLA_IN_IMAGE=true
ENTRYPOINT ["/usr/bin/ottla-entrypoint"]
CMD ["start"]
