//! The reverse proxy's two listeners, and how clients of routes and calls between services share them.
//!
//! The proxy process inherits its sockets as standard input, output and error, which leaves none for a third listener. So
//! nftables redirects a call between services to a listener whose public port differs from the called port. The original
//! destination port of a connection then tells the two kinds apart, whatever configuration the proxy has at that moment.

/// A listening socket of the reverse proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyListener {
    /// The listener to which port 80 of the node is redirected.
    Http,
    /// The listener to which port 443 of the node is redirected.
    Https,
}

impl ProxyListener {
    /// The port of the node at which clients of routes reach the listener.
    pub const fn public_port(self) -> u16 {
        match self {
            Self::Http => 80,
            Self::Https => 443,
        }
    }

    /// Returns the listener that receives the calls to this port of a virtual IP.
    pub const fn for_service_port(port: u16) -> Self {
        if port == Self::Http.public_port() { Self::Https } else { Self::Http }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_call_between_services_looks_like_a_client_of_routes() {
        assert!(
            (0..=u16::MAX).all(|port| ProxyListener::for_service_port(port).public_port() != port)
        );
    }
}
