//! Parses `--publish 8080:80/tcp` and `--publish mode=host,target=80,published=8080`.

use std::net::IpAddr;

use swarm_domain::service::{PortConfig, Protocol, PublishMode};

use super::csv;

pub fn parse(text: &str) -> Result<Ports, String> {
    if text.contains('=') { long(text).map(|port| Ports(vec![port])) } else { short(text) }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ports(pub Vec<PortConfig>);

fn long(text: &str) -> Result<PortConfig, String> {
    let mut port = PortConfig::default();
    for field in csv::fields(text)? {
        let Some((key, value)) = field.split_once('=') else {
            return Err(format!("invalid field: {field}"));
        };
        match key.to_lowercase().as_str() {
            "protocol" => port.protocol = protocol(value)?,
            "mode" => port.publish_mode = mode(value)?,
            "target" => port.target_port = number("target port", value)?,
            "published" => port.published_port = number("published port", value)?,
            "name" => value.clone_into(&mut port.name),
            "host_ip" => port.host_ip = address(value)?,
            _ => return Err(format!("invalid field key: {key}")),
        }
    }
    if port.target_port == 0 {
        return Err("missing mandatory field 'target'".to_owned());
    }
    Ok(port)
}

fn number(what: &str, value: &str) -> Result<u16, String> {
    value
        .parse()
        .map_err(|_| format!("invalid {what} ({value}): value must be an integer up to 65535"))
}

fn protocol(value: &str) -> Result<Protocol, String> {
    match value.to_lowercase().as_str() {
        "tcp" => Ok(Protocol::Tcp),
        "udp" => Ok(Protocol::Udp),
        "sctp" => Ok(Protocol::Sctp),
        _ => Err(format!("invalid protocol value '{value}'")),
    }
}

fn mode(value: &str) -> Result<PublishMode, String> {
    match value.to_lowercase().as_str() {
        "ingress" => Ok(PublishMode::Ingress),
        "host" => Ok(PublishMode::Host),
        _ => {
            Err(format!("invalid publish mode value ({value}): must be either 'ingress' or 'host'"))
        }
    }
}

fn short(text: &str) -> Result<Ports, String> {
    let (ports, proto) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol = protocol(proto).map_err(|_| format!("invalid proto: {proto}"))?;
    let (host, ports) = host(ports)?;
    let (published, target) = match ports.rsplit_once(':') {
        Some((published, target)) if !published.is_empty() => (Some(published), target),
        Some((_, target)) => (None, target),
        None => (None, ports),
    };
    if target.is_empty() {
        return Err(format!("no port specified: {text}<empty>"));
    }
    let (target_low, target_high) =
        range(target).map_err(|()| format!("invalid containerPort: {target}"))?;
    let (published_low, published_high) = match published {
        Some(range_text) => {
            range(range_text).map_err(|()| format!("invalid hostPort: {range_text}"))?
        }
        None => (0, 0),
    };
    let count = (target_high - target_low).max(published_high - published_low);
    // Several published ports may map to one container port.
    let is_shared = published.is_some() && target_low == target_high;
    if published.is_some()
        && !is_shared
        && published_high - published_low != target_high - target_low
    {
        return Err(format!("invalid ranges specified for container and host Ports: {text}"));
    }
    let port = |offset: u16| PortConfig {
        protocol,
        target_port: if is_shared { target_low } else { target_low + offset },
        published_port: if published.is_some() { published_low + offset } else { 0 },
        host_ip: host,
        ..PortConfig::default()
    };
    Ok(Ports((0..=count).map(port).collect()))
}

/// Splits the host's address from `127.0.0.1:8080:80`; `0.0.0.0` stands for all addresses.
fn host(ports: &str) -> Result<(Option<IpAddr>, &str), String> {
    let split = match ports.strip_prefix('[') {
        Some(rest) => rest.split_once("]:"),
        None if ports.matches(':').count() > 1 => ports.split_once(':'),
        None => None,
    };
    let Some((addr, rest)) = split else { return Ok((None, ports)) };
    Ok((address(addr)?, rest))
}

fn address(text: &str) -> Result<Option<IpAddr>, String> {
    let addr: IpAddr = text.parse().map_err(|_| format!("invalid IP address: {text}"))?;
    Ok(Some(addr).filter(|addr| !addr.is_unspecified()))
}

fn range(text: &str) -> Result<(u16, u16), ()> {
    let (low, high) = text.split_once('-').unwrap_or((text, text));
    let number = |text: &str| text.parse::<u16>().ok().filter(|port| *port > 0).ok_or(());
    let (low, high) = (number(low)?, number(high)?);
    if low <= high { Ok((low, high)) } else { Err(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(text: &str) -> String {
        parse(text).map_or_else(|error| error, |ports| serde_json::to_string(&ports.0).unwrap())
    }

    #[test]
    fn ports_follow_docker_syntax() {
        for (text, expected) in [
            (
                "8080:80",
                r#"[{"Protocol":"tcp","TargetPort":80,"PublishedPort":8080,"PublishMode":"ingress"}]"#,
            ),
            ("53/udp", r#"[{"Protocol":"udp","TargetPort":53,"PublishMode":"ingress"}]"#),
            (
                "mode=host,target=81,published=8081,protocol=udp",
                r#"[{"Protocol":"udp","TargetPort":81,"PublishedPort":8081,"PublishMode":"host"}]"#,
            ),
            (
                "80-81:8-9",
                r#"[{"Protocol":"tcp","TargetPort":8,"PublishedPort":80,"PublishMode":"ingress"},{"Protocol":"tcp","TargetPort":9,"PublishedPort":81,"PublishMode":"ingress"}]"#,
            ),
            (
                "80-81:8",
                r#"[{"Protocol":"tcp","TargetPort":8,"PublishedPort":80,"PublishMode":"ingress"},{"Protocol":"tcp","TargetPort":8,"PublishedPort":81,"PublishMode":"ingress"}]"#,
            ),
            (
                "127.0.0.1:80:81",
                r#"[{"Protocol":"tcp","TargetPort":81,"PublishedPort":80,"PublishMode":"ingress","HostIP":"127.0.0.1"}]"#,
            ),
            ("0.0.0.0::81", r#"[{"Protocol":"tcp","TargetPort":81,"PublishMode":"ingress"}]"#),
            ("localhost:80:80", "invalid IP address: localhost"),
            ("80/xyz", "invalid proto: xyz"),
            ("published=80", "missing mandatory field 'target'"),
            ("target=x", "invalid target port (x): value must be an integer up to 65535"),
            (
                "target=80,mode=x",
                "invalid publish mode value (x): must be either 'ingress' or 'host'",
            ),
            ("target=80,colour=red", "invalid field key: colour"),
            ("80-82:8-9", "invalid ranges specified for container and host Ports: 80-82:8-9"),
            ("70000", "invalid containerPort: 70000"),
        ] {
            assert_eq!(json(text), expected, "{text}");
        }
    }
}
