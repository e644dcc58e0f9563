//! Golden tests of the engine's request for a service's JSON.

use std::sync::Arc;

use expect_test::{Expect, expect};
use serde_json::{Value, json};
use swarm_domain::Meta;

use super::fixtures::plan_of;
use super::*;

fn plan(spec: Value) -> ContainerCreationInput {
    plan_of(serde_json::from_value(spec).unwrap())
}

#[expect(clippy::needless_pass_by_value, reason = "goldens are literals")]
fn check(spec: Value, golden: Expect) {
    let body = create_body(&plan(spec)).unwrap();
    let body = serde_json::to_value(body).unwrap();
    golden.assert_eq(&serde_json::to_string_pretty(&body).unwrap());
}

#[test]
fn plain_service() {
    check(
        json!({
            "Name": "web",
            "TaskTemplate": {"ContainerSpec": {"Image": "nginx:1", "Args": ["nginx", "-g"]}}
        }),
        expect![[r#"
            {
              "Cmd": [
                "nginx",
                "-g"
              ],
              "HostConfig": {
                "Dns": [
                  "10.0.0.2"
                ],
                "DnsOptions": [
                  "timeout:2"
                ],
                "Mounts": [
                  {
                    "ReadOnly": true,
                    "Source": "/run/swarm/tasks/t/resolv.conf",
                    "Target": "/etc/resolv.conf",
                    "Type": "bind"
                  }
                ],
                "NetworkMode": "swarm-default",
                "Sysctls": {
                  "net.ipv4.tcp_mtu_probing": "1"
                }
              },
              "Image": "nginx:1",
              "Labels": {
                "com.docker.swarm.node.id": "08k3x4ouhb9tw7biwqbakywas",
                "com.docker.swarm.service.id": "04a1ykcf8nmwy3nrgd5nahg5e",
                "com.docker.swarm.service.name": "web",
                "com.docker.swarm.task": "",
                "com.docker.swarm.task.id": "0250za67mbtgh1tvq6ktn8q2p",
                "com.docker.swarm.task.name": "web.3.0250za67mbtgh1tvq6ktn8q2p"
              },
              "NetworkingConfig": {
                "EndpointsConfig": {
                  "swarm-default": {
                    "IPAMConfig": {
                      "IPv4Address": "10.0.0.7"
                    },
                    "MacAddress": "02:42:0a:00:00:07"
                  }
                }
              },
              "StopTimeout": 10
            }"#]],
    );
}

#[test]
#[expect(clippy::too_many_lines, reason = "one golden of everything")]
fn spec_with_all_options() {
    let mut spec = json!({
        "Name": "web",
        "Labels": {"tier": "front"},
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": "nginx:1",
                "Labels": {"a": "b"},
                "Command": ["/bin/nginx"],
                "Args": ["-g", "daemon off;"],
                "Hostname": "{{.Node.Hostname}}-{{.Task.Slot}}",
                "Env": ["NAME={{.Task.Name}}", "TIER={{index .Service.Labels \"tier\"}}", "PLAIN=1"],
                "Dir": "/srv",
                "User": "1000:1000",
                "Groups": ["audio"],
                "TTY": true,
                "OpenStdin": true,
                "ReadOnly": true,
                "StopSignal": "SIGQUIT",
                "StopGracePeriod": 3_000_000_000u64,
                "Healthcheck": {"Test": ["CMD", "true"], "Interval": 1_000_000_000, "Retries": 2},
                "Hosts": ["10.1.1.1 db database"],
                "Secrets": [{
                    "SecretID": "0000000000000000000000001", "SecretName": "key",
                    "File": {"Name": "key.pem", "UID": "0", "GID": "0", "Mode": 292}
                }],
                "Configs": [{
                    "ConfigID": "0000000000000000000000002", "ConfigName": "conf",
                    "File": {"Name": "/etc/nginx.conf", "UID": "0", "GID": "0", "Mode": 292}
                }],
                "Init": true,
                "Sysctls": {"net.core.somaxconn": "1024"},
                "CapabilityAdd": ["CAP_NET_ADMIN"],
                "CapabilityDrop": ["CAP_MKNOD"],
                "Ulimits": [{"Name": "nofile", "Soft": 10, "Hard": 20}],
                "Privileges": {"NoNewPrivileges": true, "Seccomp": {"Mode": "unconfined"}},
                "Mounts": [
                    {"Type": "bind", "Source": "/data/{{.Task.Slot}}", "Target": "/data",
                     "BindOptions": {"Propagation": "rslave"}},
                    {"Type": "volume", "Source": "v-{{.Service.Name}}", "Target": "/v",
                     "VolumeOptions": {"NoCopy": true, "Labels": {"s": "{{.Task.Slot}}"}}},
                    {"Type": "tmpfs", "Target": "/t", "TmpfsOptions": {"SizeBytes": 1024}}
                ]
            },
            "Resources": {
                "Limits": {"NanoCPUs": 500_000_000, "MemoryBytes": 1_048_576, "Pids": 10},
                "Reservations": {"MemoryBytes": 524_288}
            },
            "LogDriver": {"Name": "json-file", "Options": {"max-size": "1m"}}
        },
        "EndpointSpec": {"Ports": [
            {"TargetPort": 80, "PublishedPort": 8080, "PublishMode": "host"},
            {"TargetPort": 53, "Protocol": "udp", "PublishMode": "host"}
        ]}
    });
    let container = &mut spec["TaskTemplate"]["ContainerSpec"];
    container["OomScoreAdj"] = json!(-500);
    container["Devices"] = json!([
        {"PathOnHost": "/dev/a", "PathInContainer": "/dev/b", "CgroupPermissions": "rw"}
    ]);
    check(
        spec,
        expect![[r#"
        {
          "Cmd": [
            "-g",
            "daemon off;"
          ],
          "Entrypoint": [
            "/bin/nginx"
          ],
          "Env": [
            "NAME=web.3.0250za67mbtgh1tvq6ktn8q2p",
            "TIER=front",
            "PLAIN=1"
          ],
          "ExposedPorts": {
            "53/udp": {},
            "80/tcp": {}
          },
          "Healthcheck": {
            "Interval": 1000000000,
            "Retries": 2,
            "Test": [
              "CMD",
              "true"
            ]
          },
          "HostConfig": {
            "CapAdd": [
              "CAP_NET_ADMIN"
            ],
            "CapDrop": [
              "CAP_MKNOD"
            ],
            "Devices": [
              {
                "CgroupPermissions": "rw",
                "PathInContainer": "/dev/b",
                "PathOnHost": "/dev/a"
              }
            ],
            "Dns": [
              "10.0.0.2"
            ],
            "DnsOptions": [
              "timeout:2"
            ],
            "ExtraHosts": [
              "db:10.1.1.1",
              "database:10.1.1.1"
            ],
            "GroupAdd": [
              "audio"
            ],
            "Init": true,
            "LogConfig": {
              "Config": {
                "max-size": "1m"
              },
              "Type": "json-file"
            },
            "Memory": 1048576,
            "Mounts": [
              {
                "BindOptions": {
                  "Propagation": "rslave"
                },
                "Source": "/data/3",
                "Target": "/data",
                "Type": "bind"
              },
              {
                "Source": "v-web",
                "Target": "/v",
                "Type": "volume",
                "VolumeOptions": {
                  "Labels": {
                    "s": "3"
                  },
                  "NoCopy": true
                }
              },
              {
                "Target": "/t",
                "TmpfsOptions": {
                  "SizeBytes": 1024
                },
                "Type": "tmpfs"
              },
              {
                "ReadOnly": true,
                "Source": "/run/swarm/tasks/t/resolv.conf",
                "Target": "/etc/resolv.conf",
                "Type": "bind"
              },
              {
                "ReadOnly": true,
                "Source": "/run/swarm/tasks/t/secrets/0000000000000000000000001",
                "Target": "/run/secrets/key.pem",
                "Type": "bind"
              },
              {
                "ReadOnly": true,
                "Source": "/run/swarm/tasks/t/configs/0000000000000000000000002",
                "Target": "/etc/nginx.conf",
                "Type": "bind"
              }
            ],
            "NanoCpus": 500000000,
            "NetworkMode": "swarm-default",
            "OomScoreAdj": -500,
            "PidsLimit": 10,
            "PortBindings": {
              "53/udp": [
                {
                  "HostPort": ""
                }
              ],
              "80/tcp": [
                {
                  "HostPort": "8080"
                }
              ]
            },
            "ReadonlyRootfs": true,
            "SecurityOpt": [
              "no-new-privileges:true",
              "seccomp=unconfined"
            ],
            "Sysctls": {
              "net.core.somaxconn": "1024",
              "net.ipv4.tcp_mtu_probing": "1"
            },
            "Ulimits": [
              {
                "Hard": 20,
                "Name": "nofile",
                "Soft": 10
              }
            ]
          },
          "Hostname": "n1-3",
          "Image": "nginx:1",
          "Labels": {
            "a": "b",
            "com.docker.swarm.node.id": "08k3x4ouhb9tw7biwqbakywas",
            "com.docker.swarm.service.id": "04a1ykcf8nmwy3nrgd5nahg5e",
            "com.docker.swarm.service.name": "web",
            "com.docker.swarm.task": "",
            "com.docker.swarm.task.id": "0250za67mbtgh1tvq6ktn8q2p",
            "com.docker.swarm.task.name": "web.3.0250za67mbtgh1tvq6ktn8q2p"
          },
          "NetworkingConfig": {
            "EndpointsConfig": {
              "swarm-default": {
                "IPAMConfig": {
                  "IPv4Address": "10.0.0.7"
                },
                "MacAddress": "02:42:0a:00:00:07"
              }
            }
          },
          "OpenStdin": true,
          "StopSignal": "SIGQUIT",
          "StopTimeout": 3,
          "Tty": true,
          "User": "1000:1000",
          "WorkingDir": "/srv"
        }"#]],
    );
}

#[test]
fn service_on_the_network_of_the_host_keeps_its_resolver() {
    let mut plan = plan(json!({
        "Name": "web",
        "TaskTemplate": {
            "ContainerSpec": {"Image": "nginx:1"},
            "Networks": [{"Target": "host"}]
        },
        "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 80, "PublishMode": "host"}]}
    }));
    plan.networks.clear();
    let body = create_body(&plan).unwrap();
    let host = body.host_config.unwrap();
    assert_eq!(host.network_mode.as_deref(), Some("host"));
    assert_eq!((host.mounts, host.port_bindings), (None, None));
    assert_eq!(body.networking_config, None);
}

#[test]
fn templates_support_dockers_fields() {
    let plan = plan(json!({"Name": "web", "Labels": {"a.b": "c"}}));
    let check = |text: &str, wanted: &str| {
        assert_eq!(crate::template::expand(text, &plan).unwrap(), wanted, "{text}");
    };
    check("plain", "plain");
    check("{{.Service.Name}}-{{ .Task.Slot }}", "web-3");
    check("{{.Node.Platform.OS}}/{{.Node.Platform.Architecture}}", "linux/x86_64");
    check("{{index .Service.Labels \"a.b\"}}", "c");
    check("{{.Service.Labels.missing}}", "");
    check("{{ .Service.Name | upper }}", "WEB");
    check("{{lower \"ABC\"}}", "abc");
    check("a {{- .Task.Slot -}} b", "a3b");
    check("{{.Service.Name}}-{{.Task.Ordinal}}", "web-2");
    check("{{.Task.Name}}", &format!("web.3.{}", TaskId::from_bytes([1; 16])));
    check("{{join \"-\" .Service.Name .Task.Slot}}", "web-3");
    check("{{if eq .Task.Slot \"3\"}}third{{end}}", "third");
}

#[test]
fn secret_or_config_template_reads_other_files_and_variables() {
    use swarm_domain::secret::{SecretOrConfigSpec, Sensitive};
    use swarm_domain::{Config, ConfigId, Secret, SecretId};

    use crate::template::{SecretsAndConfigs, content};

    let (secret, config) = (SecretId::from_bytes([7; 16]), ConfigId::from_bytes([8; 16]));
    let file = |name: &str| json!({"Name": name, "UID": "0", "GID": "0", "Mode": 292});
    let plan = plan(json!({"Name": "web", "TaskTemplate": {"ContainerSpec": {
        "Env": ["PORT=80{{.Task.Slot}}", "EMPTY"],
        "Secrets": [{"SecretID": secret, "SecretName": "s-2", "File": file("password")}],
        "Configs": [{"ConfigID": config, "ConfigName": "c-1", "File": file("/etc/motd")}],
    }}}));
    let (meta, spec) = (Meta::default(), SecretOrConfigSpec::default());
    let data = Sensitive::new(b"{{.Hidden}}");
    let secrets_and_configs = SecretsAndConfigs {
        secrets: &[Arc::new(Secret {
            id: secret,
            meta,
            spec: spec.clone(),
            data,
            set_value: None,
            is_unconfirmed: false,
            protected_for: [].into(),
        })],
        configs: &[Arc::new(Config {
            id: config,
            meta,
            spec,
            data: (*b"hello").into(),
            set_value: None,
            is_unconfirmed: false,
        })],
    };
    let with = |driver: Value| {
        let body = json!({"Name": "site", "Templating": driver});
        serde_json::from_value::<SecretOrConfigSpec>(body).unwrap()
    };
    let golang = with(json!({"Name": "golang"}));
    let filled = |spec: &SecretOrConfigSpec, text: &str| {
        let content = content(spec, text.as_bytes(), &plan, secrets_and_configs);
        content.map(|it| String::from_utf8(it.into_owned()).unwrap())
    };
    let text = "{{env \"PORT\"}}{{env \"EMPTY\"}} {{secret \"password\"}} {{config \"/etc/motd\"}}";
    // Braces in an inserted value are not expanded again.
    assert_eq!(filled(&golang, text).unwrap(), "803 {{.Hidden}} hello");
    assert_eq!(filled(&with(Value::Null), text).unwrap(), text);
    let error = filled(&golang, "{{secret \"s-2\"}}").unwrap_err().to_string();
    assert_eq!(error, "invalid template \"site\": secret target s-2 not found");
}

#[test]
fn wrong_templates_reject_the_task() {
    for text in ["{{.Nope}}", "{{.Task.Slot", "{{nope .Task.Slot}}", "{{index .Task \"a\"}}"] {
        let plan = plan(json!({"TaskTemplate": {"ContainerSpec": {"Env": [text]}}}));
        assert!(matches!(create_body(&plan), Err(Error::Permanent(_))), "{text}");
    }
}

#[test]
fn template_errors_name_the_variable_and_do_not_quote_its_value() {
    for value in ["hunter2{{", "{{hunter2}}", "{{slice \"a\" \"hunter2\"}}", "hunter2{{.Nope}}"] {
        let env = [format!("DSN={value}")];
        let plan = plan(json!({"TaskTemplate": {"ContainerSpec": {"Env": env}}}));
        let error = create_body(&plan).unwrap_err().to_string();
        assert!(error.contains("\"DSN\"") && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn each_reference_to_a_secret_has_a_file_of_its_own() {
    let reference = |name: &str, mode: u32| {
        json!({"SecretID": "0000000000000000000000001", "SecretName": "s",
            "File": {"Name": name, "UID": "0", "GID": "0", "Mode": mode}})
    };
    let secrets = json!([reference("open", 0o444), reference("narrow", 0o400)]);
    let plan = plan(json!({"Name": "web", "TaskTemplate": {"ContainerSpec":
        {"Image": "a", "Secrets": secrets}}}));
    let mounts = create_body(&plan).unwrap().host_config.unwrap().mounts.unwrap();
    let source = |target: &str| {
        let mount = mounts.iter().find(|it| it.target.as_deref() == Some(target)).unwrap();
        mount.source.clone().unwrap()
    };
    let first = source("/run/secrets/open");
    assert!(first.ends_with("/secrets/0000000000000000000000001"), "as earlier releases had it");
    assert_eq!(source("/run/secrets/narrow"), format!("{first}.2"));
}

#[test]
fn seccomp_profile_of_a_spec_reaches_the_engine() {
    let with = |profile: &str| {
        let seccomp = json!({"Mode": "custom", "Profile": profile});
        let container = json!({"Privileges": {"Seccomp": seccomp}});
        create_body(&plan(json!({"TaskTemplate": {"ContainerSpec": container}})))
    };
    let text = r#"{"defaultAction": "SCMP_ACT_ERRNO"}"#;
    let options = with(&swarm_domain::text::base64::encode(text.as_bytes()))
        .unwrap()
        .host_config
        .unwrap()
        .security_opt;
    assert_eq!(options, Some(vec![format!("seccomp={text}")]));
    for wrong in ["*", "/w=="] {
        assert!(matches!(with(wrong), Err(Error::Permanent(_))), "{wrong}");
    }
}

#[test]
fn a_containers_own_resolv_conf_replaces_that_of_the_node() {
    let mount = json!({"Mounts": [{"Type": "bind", "Source": "/a", "Target": "/etc/resolv.conf"}]});
    let id = swarm_domain::ConfigId::from_bytes([7; 16]);
    let config = json!({"ConfigID": id, "ConfigName": "a", "File": {"Name": "etc/resolv.conf"}});
    for container in [mount, json!({"Configs": [config]})] {
        let spec = serde_json::from_value(json!({"TaskTemplate": {"ContainerSpec": container}}));
        let all = mounts(&fixtures::plan_of(spec.unwrap())).unwrap();
        assert!(
            all.len() == 1 && !all[0].source.as_ref().unwrap().ends_with("resolv.conf"),
            "{all:?}"
        );
    }
}
