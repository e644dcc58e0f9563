// What the page asks and does at a manager's port: its API, with the rights of who has logged in.
//
// A cookie holds one half of the login and this page the other, which no other page of the host can read, whatever its port.

const HALF = "swarm-page";
const PAUSES = { status: 3000, usage: 10000, links: 10000, routes: 10000 };
let account = null;

const sleep = (time) => new Promise((done) => { setTimeout(done, time); });

async function ask(path, options = {}) {
  const headers = { ...options.headers, "X-Swarm-Page": localStorage.getItem(HALF) ?? "" };
  return fetch(path, { ...options, headers });
}

const post = (path, body) => ask(path, {
  method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body ?? {}),
});

async function textOf(answer) {
  const text = await answer.text();
  try { return JSON.parse(text).message ?? text; } catch { return text; }
}

/** Offers the logins of the organisation. */
async function offerProviders(place) {
  const answer = await fetch("/x/v1/login").catch(() => null);
  const links = (answer?.ok ? await answer.json() : []).map(({ Name: name }) => {
    const link = document.createElement("a");
    link.href = `/x/v1/login/${encodeURIComponent(name)}`;
    link.textContent = `Log in with ${name}`;
    return link;
  });
  place.replaceChildren(...links.flatMap((link) => [link, " "]));
}

/** Takes this page's half of a login that a provider has ended. */
function takeHalf() {
  const half = /^#login=([\w-]+)$/.exec(location.hash)?.[1];
  if (!half) return;
  localStorage.setItem(HALF, half);
  history.replaceState(null, "", location.pathname);
}

/** Shows the form until somebody has logged in. */
async function login(reason) {
  const dialog = document.getElementById("login"), form = dialog.querySelector("form"), error = dialog.querySelector(".error");
  error.textContent = reason;
  offerProviders(document.getElementById("providers"));
  if (!dialog.open) dialog.showModal();
  dialog.oncancel = (event) => event.preventDefault();
  await new Promise((done) => {
    form.onsubmit = async (event) => {
      event.preventDefault();
      const answer = await post("/x/v1/login", { Token: form.elements.token.value.trim() }).catch((failure) => new Response(String(failure), { status: 503 }));
      if (!answer.ok) { error.textContent = await textOf(answer); return; }
      localStorage.setItem(HALF, (await answer.json()).Page);
      form.reset();
      done();
    };
  });
  dialog.close();
}

/** Finds out who has logged in. */
async function recognise() {
  takeHalf();
  let reason = "";
  for (;;) {
    const answer = await ask("/x/v1/me");
    if (answer.ok) { account = await answer.json(); break; }
    if (answer.status !== 401) throw new Error(await textOf(answer));
    await login(reason);
    reason = "the login did not last: does the browser keep cookies?";
  }
  const leave = document.getElementById("leave");
  leave.hidden = false;
  leave.textContent = `Log out ${account.Name}`;
  leave.onclick = async () => { await post("/x/v1/logout"); localStorage.removeItem(HALF); location.reload(); };
}

/** Asks for something again and again. */
async function poll(kind, path, hear) {
  for (;;) {
    const answer = await ask(path).catch(() => null);
    if (answer?.ok) hear(kind, await answer.json());
    else if (answer?.status === 401) return location.reload();
    else if (kind === "status") hear("lost", { Error: answer ? await textOf(answer) : "the manager does not answer: connecting again…" });
    await sleep(PAUSES[kind]);
  }
}

/** Reads the changes of the swarm, one on each line. */
async function read(hear) {
  let seen = "";
  for (;;) {
    try {
      const answer = await ask(`/x/v1/map?stale=true&since=${seen}`);
      const reader = answer.ok && answer.body.pipeThrough(new TextDecoderStream()).getReader();
      for (let rest = ""; reader;) {
        const { value, done } = await reader.read();
        if (done) break;
        const lines = (rest + value).split("\n");
        rest = lines.pop();
        for (const line of lines.filter(Boolean).map((text) => JSON.parse(text))) {
          seen = line.Revision ?? seen;
          hear("map", line);
        }
      }
    } catch { /* The status says what is wrong. */ }
    await sleep(1000);
  }
}

/** Tells `hear` what happens: the kind of news, and its content. */
export async function follow(hear) {
  try { await recognise(); } catch (failure) {
    hear("lost", { Error: failure.message });
    await sleep(3000);
    return follow(hear);
  }
  read(hear);
  if (!account.Grants.some((it) => !it.Stack && !it.Label)) {
    // Whoever sees single stacks or labels sees no state of the whole.
    setInterval(() => hear("status", { Verdict: "live", Raft: { Leader: true }, Alarms: [] }), PAUSES.status);
    return;
  }
  poll("status", "/x/v1/status", hear);
  poll("usage", "/x/v1/usage", hear);
  poll("links", "/x/v1/usage/links", hear);
  poll("routes", "/x/v1/routes", hear);
}

/** What is asked before a service is changed: a click is not to take much away. */
function question({ action, replicas }, service) {
  const now = service.Replicas, less = now - replicas;
  if (action === "rollback") return `Return ${service.Name} to what it was before the last change?`;
  if (action === "scale" && less > 0 && (replicas === 0 || less > now / 2)) return `Stop ${less} of the ${now} tasks of ${service.Name}?`;
  if (action === "scale" && replicas > 20 && replicas >= 10 * Math.max(now, 1)) return `Scale ${service.Name} from ${now} to ${replicas} tasks?`;
  return "";
}

/** Changes a service. The status 428 is a question. */
export async function change(wish, service) {
  const asked = wish.sure ? "" : question(wish, service);
  if (asked) return new Response(asked, { status: 428 });
  const body = wish.action === "scale" ? { Replicas: wish.replicas } : {};
  const path = wish.action === "rollback" ? `/x/v1/services/${wish.service}/rollback` : `/api/containers/${wish.service}/${wish.action}`;
  const answer = await post(path, body);
  return answer.ok ? answer : new Response(await textOf(answer), { status: answer.status });
}

/** Whether the user may change a service. */
export const may = (service) => (account?.Grants ?? []).some((it) => it.Role !== "viewer" && (!it.Stack || it.Stack === service.Stack));
