//! Read models of a cluster, for commands and the HTTP API.
