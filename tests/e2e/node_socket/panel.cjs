// Does with dockerode what a control panel does at its mounted socket, and prints the results as one line of JSON.
const os = require("node:os");
const Docker = require("dockerode");

const docker = new Docker();
const pause = () => new Promise((resolve) => setTimeout(resolve, 200));

async function text(stream) {
  let all = "";
  for await (const chunk of stream) all += chunk;
  return all;
}

// What Portainer's agent does on every node.
async function ownNode() {
  const { Swarm } = await docker.info();
  const own = await docker.getContainer(os.hostname()).inspect();
  const networks = Object.values(own.NetworkSettings.Networks).map((it) => docker.getNetwork(it.NetworkID).inspect());
  return {
    node: Swarm.NodeID,
    isManager: Swarm.ControlAvailable,
    service: own.Config.Labels["com.docker.swarm.service.name"],
    networks: (await Promise.all(networks)).map((it) => `${it.Name} ${it.Scope}`),
    hasImages: (await docker.listImages()).length > 0,
    hasVolumeList: Array.isArray((await docker.listVolumes()).Volumes),
    nodes: await docker.listNodes().then((it) => it.length, (error) => error.statusCode),
  };
}

async function runningTask(service, slot) {
  for (;;) {
    const tasks = await docker.listTasks({ filters: { service: [service], "desired-state": ["running"] } });
    const task = tasks.find((it) => it.Slot === slot && it.Status.State === "running");
    if (task) return task;
    await pause();
  }
}

// What CapRover and Dokploy do to deploy an application.
async function deploy() {
  const events = await docker.getEvents({ filters: { type: ["service", "container"], event: ["create"] } });
  const kinds = new Set();
  events.on("data", (chunk) => [...String(chunk).matchAll(/"Type":"(\w+)"/g)].forEach((it) => kinds.add(it[1])));
  await text(await docker.buildImage({ context: __dirname, src: ["Dockerfile"] }, { t: "panel/app:1" }));
  const secret = await docker.createSecret({ Name: "word", Data: Buffer.from("opened").toString("base64") });
  const file = { Name: "word", UID: "0", GID: "0", Mode: 0o444 };
  await docker.createService({
    Name: "app",
    TaskTemplate: {
      ContainerSpec: { Image: "panel/app:1", StopSignal: "SIGKILL", Secrets: [{ SecretID: secret.id, SecretName: "word", File: file }] },
      Placement: { Constraints: ["node.role == manager"] },
      Networks: [{ Target: "panel" }],
    },
  });
  const service = docker.getService("app");
  const container = docker.getContainer((await runningTask("app", 1)).Status.ContainerStatus.ContainerID);
  const exec = await container.exec({ Cmd: ["cat", "/run/secrets/word"], AttachStdout: true, Tty: true });
  const word = await text(await exec.start({ hijack: true, Tty: true }));
  const { Spec, Version } = await service.inspect();
  await service.update({ ...Spec, version: Version.Index, Mode: { Replicated: { Replicas: 2 } } });
  await runningTask("app", 2);
  const hasLogs = String(await service.logs({ stdout: true })).includes("built");
  const hasStats = "memory_stats" in (await container.stats({ stream: false }));
  const helper = await docker.createContainer({ Image: "panel/app:1", Cmd: ["nslookup", "-type=a", "tasks.app"], HostConfig: { NetworkMode: "panel" } });
  await helper.start();
  const helperStatus = (await helper.wait()).StatusCode;
  await helper.remove();
  await service.remove();
  await secret.remove();
  events.destroy();
  return { word, hasLogs, hasStats, helperStatus, events: [...kinds].sort() };
}

(process.argv[2] === "deploy" ? deploy() : ownNode()).then((it) => console.log(JSON.stringify(it)));
