//! Lists the commands in groups in `swarm --help`, with the everyday ones first. clap has only one heading for all commands.

use clap::Command;

/// The headings and their commands. A test checks that every visible command is in one group.
const GROUPS: &[(&str, &[&str])] = &[
    ("Common commands", &["init", "stack", "service", "node", "status", "exec", "dashboard"]),
    ("Application commands", &["route", "volume", "secret", "config", "network", "image", "login"]),
    ("Container commands", &["task", "run", "cp", "attach", "port-forward"]),
    ("Monitoring commands", &["alert", "top", "usage", "events", "info"]),
    (
        "Cluster commands",
        &[
            "update",
            "upgrade",
            "backup",
            "recover",
            "rebalance",
            "migrate",
            "join",
            "join-token",
            "leave",
            "daemon",
        ],
    ),
    ("Access commands", &["user", "grant", "revoke", "can", "token", "provider", "audit"]),
    ("Security commands", &["policy", "admission", "ca", "unlock", "unlock-key"]),
    ("Other commands", &["context", "completion", "version"]),
];

/// Replaces the program's list of commands by [`GROUPS`].
pub(crate) fn with_command_groups(program: Command) -> Command {
    let styles = program.get_styles();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    let width = GROUPS.iter().flat_map(|it| it.1).map(|name| name.len()).max().unwrap_or_default();
    let mut groups = String::new();
    for (heading, names) in GROUPS {
        groups += &format!("{header}{heading}:{header:#}\n");
        for command in names.iter().filter_map(|name| program.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            groups += &format!("  {literal}{:width$}{literal:#}  {about}\n", command.get_name());
        }
        groups.push('\n');
    }
    let template = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{groups}{header}Options:{header:#}\n{{options}}{{after-help}}"
    );
    program.help_template(template)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::GROUPS;

    #[test]
    fn every_visible_command_is_in_one_group() {
        let program = crate::Cli::command();
        let visible = program.get_subcommands().filter(|it| !it.is_hide_set());
        let mut visible: Vec<_> = visible.map(clap::Command::get_name).collect();
        let mut grouped: Vec<_> = GROUPS.iter().flat_map(|it| it.1).copied().collect();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }
}
