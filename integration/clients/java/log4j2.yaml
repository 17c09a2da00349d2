# errors to standard error, so that standard output stays what the tools print
Configuration:
  status: error
  Appenders:
    Console:
      name: STDERR
      target: SYSTEM_ERR
      PatternLayout:
        pattern: "%d{HH:mm:ss.SSS} %p %c{1} - %m%n"
  Loggers:
    Logger:
      # at the level debug, it logs the header of every request
      - name: org.apache.kafka.clients.NetworkClient
        level: "${env:NETWORK_LOG_LEVEL:-error}"
    Root:
      level: error
      AppenderRef:
        - ref: STDERR
