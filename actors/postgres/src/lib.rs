//! The PostgreSQL source and sink connectors.
