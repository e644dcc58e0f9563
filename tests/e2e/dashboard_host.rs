//! The dashboard at a host name of the reverse proxy.

mod full;
