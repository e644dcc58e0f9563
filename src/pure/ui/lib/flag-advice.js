// The manager's messages advise flags of the command line. The dashboard names its own controls instead.

const PRUNE_OPTION = "“Remove the services that a commit no longer has”";

/**
 * The phrases in which the manager advises a flag, each with its replacement: the label of a control, a key of the stack's file, or
 * a whole command. A pattern includes words around its flag, so that it matches neither commands nor the output of users' programs.
 * @type {[phrase: RegExp, replacement: string][]}
 */
export const FLAG_ADVICE = [
  // Git repositories
  [/store them in a secret, and name it with --credentials/g, "remove them, and use the field “Access token” or “Private key”"],
  [/use https or ssh, or add --insecure/g, "use https or ssh, or turn on “Allow an unencrypted connection”"],
  [/or leave out --credentials/g, "or leave “Access token” empty and turn off “Keep using the credentials”"],
  [/and name the file with --known-hosts/g, "and paste it into “Host keys”"],
  [/store the key in a secret, and name the secret with --credentials/g, "paste it into “Private key”"],
  [/push a commit, or use --branch/g, "push a commit, or fill in “Branch”"],
  [/name a secret with a valid token with --credentials/g, "enter a valid token in “Access token”"],
  [/and name a file with it with --known-hosts/g, "and paste it into “Host keys”"],
  [/name that CA's certificate with --ca-file/g, "paste that CA's certificate into “CA certificates”, under “More options”"],
  [/is not built: pass --build/g, "is not built: turn on “Build the services that have both build and image”"],
  [/use `--prune` to remove it/g, `to remove it, turn on ${PRUNE_OPTION}`],
  // Stack files
  [/deploy with --prune, or first run `swarm service rm (\S+)`/g,
    `choose “Plan without $1” in the editor or ${PRUNE_OPTION} for a repository, or first run \`swarm service rm $1\``],
  [/that --no-build could keep: deploy without --no-build/g, "yet: deploy the stack from its repository, or run `swarm stack deploy STACK` in its folder"],
  [/deploy with `?--with-registry-auth`?/g, "deploy with `swarm stack deploy --with-registry-auth -c FILE STACK`"],
  [/(--canary done (\S+)`, or with) `--canary back`/g, "$1 `swarm service update --canary back $2`"],
  [/creates networks with `--label (\S+)`/g, "creates networks with `swarm network create --driver overlay --label $1 NAME`"],
  [/per IP family: give --subnet once for each/g, "per IP family: give one `subnet` for each"],
  [/give --ipv6, too \(in stack files `enable_ipv6: true`\)/g, "add `enable_ipv6: true`"],
  [/omit --ip-range and --aux-address for/g, "omit `ip_range` and `aux_addresses` for"],
  [/--ip-range and --gateway require a subnet: give --subnet/g, "`ip_range` and `gateway` require a subnet: give `subnet`"],
  [/of the network's --subnet/g, "of the network's `subnet`"],
  [/use --ip-range to reserve/g, "use `ip_range` to reserve"],
  [/choose one with --subnet/g, "choose one with `subnet` in the network's `ipam.config`"],
  [/of the tasks with --publish mode=host,\S+/g, "of the tasks with `mode: host` in the service's `ports`"],
  [/other than 0 \(--user, /g, "other than 0 (`user`, "],
  [/use --endpoint-mode vip, or scale/g, "use `endpoint_mode: vip`, or scale"],
  [/add --placement-pref spread=node.labels.NAME/g, "add `spread: node.labels.NAME` to `deploy.placement.preferences`"],
  // Routes
  [/; repeat --route for several routes: --route shop.example.com/g, ": enter one address, such as shop.example.com"],
  [/; --publish (\S+) opens a port/g, "; to open a port, add $1 to the service's `ports` in the file"],
  [/with --route-port (\S+), or the label/g, "to $1 in “Container port”, or with the label"],
  [/the route's port \(--route-port, /g, "the route's port (“Container port” in the domain's form, "],
  [/a route \(--route-add\) instead of the port \(--publish-rm\)/g,
    "a route instead of the port: `swarm service update --route-add HOST --publish-rm PORT SERVICE`"],
  // Services and tasks
  [/--time-limit stops tasks that hang, --overlap queues runs/g,
    "`swarm service update --time-limit DURATION SERVICE` stops tasks that hang, `swarm service update --overlap queue SERVICE` queues runs"],
  [/raise --stop-grace-period to allow more time/g, "allow more time with `swarm service update --stop-grace-period DURATION SERVICE`"],
  [/update the service with --image/g, "run `swarm service update --image IMAGE SERVICE`"],
  [/platform \(--constraint (\S+)\)/g, "platform (`swarm service update --constraint-add $1 SERVICE`)"],
  [/the webhook was not set with --mutating/g, "the webhook was not set with `swarm admission set NAME --url URL --mutating`"],
  // Volumes
  [/add --passphrase-file FILE, or write an unencrypted backup with --to (\S+)/g,
    "fill in “Passphrase”, or write an unencrypted backup with `swarm volume backup VOLUME --to $1`"],
  [/pass its passphrase with --passphrase-file/g, "enter its passphrase in “Passphrase”"],
  [/without one, add --no-snapshot/g, "without one, turn off “Keep the present data in a snapshot”"],
  [/(location of its backups|: choose one) with --to/g, "$1 in “Destination”"],
  [/(location of its backups|: choose one) with --from/g, "$1 in “Location”"],
  [/with --exec or the label swarm.backup.load, or choose another backup with --from/g, "with the label swarm.backup.load, or choose another backup"],
  [/for the command with --service, or the label/g, "for the command with the label"],
  [/name it \(--credentials, or the label/g, "name it (“Secret with the S3 keys” in the backup's schedule, or the label"],
  [/pass --failover with --every to change the schedule, or --every 0 to disable failover/g,
    "change the schedule with `swarm volume copy --failover --every TIME VOLUME NODE`, or disable failover with “Stop syncing”"],
  // Access, secrets and configs
  [/identifies a stack: use --stack (\S+)/g, "identifies a stack: set “Scope” to “One stack”, and enter $1 in “Stack”"],
  [/: --claim project_id=42 for a GitLab/g, ": in “Claims”, enter project_id=42 for a GitLab"],
  [/add `--stack STACK` to limit the role to one stack/g, "the role can be limited to one stack with “Scope”"],
  [/that requires `deployer --stack (\S+)`/g, "that requires the role deployer of $1"],
  [/for a stack's own value, add `--stack STACK`/g,
    "for a stack's own value, run `swarm secret set --stack STACK NAME FILE` or `swarm config set --stack STACK NAME FILE`"],
  [/(own (\S+) (\S+): to set that one), add `--stack (\S+)`/g, "$1, run `swarm $2 set --stack $4 $3 FILE`"],
  [/or give that one's exact name without `--stack`/g, "or replace that one's value on its page"],
  // Notifications
  [/^\S+: --to is not a valid address/g, "The address is not valid"],
  [/^\S+: --heartbeat is not a valid address/g, "The heartbeat URL is not valid"],
  [/set it again with --to URL/g, "choose “Change”, and fill in “Address”"],
  [/specify --to URL to be told of every problem, or a condition: .* or --unhealthy/g, "fill in “Address”"],
];

/**
 * Rewrites the advice in a message of the manager, which is written for the command line, for the dashboard.
 * @param {string} text
 */
export const replaceFlagAdvice = (text) =>
  (text.includes("--") ? FLAG_ADVICE.reduce((result, [phrase, replacement]) => result.replace(phrase, replacement), text) : text);
