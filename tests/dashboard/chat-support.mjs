// A receiver of notifications and heartbeats, which the lab's hosts can reach.

import { once } from "node:events";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";

import { until } from "./support.mjs";

/** The address of the tests in the lab's network. */
const OWN_ADDRESS = "10.99.0.254";

/** Starts a receiver until the end of the test. `address` takes Slack's format. Setting `status` makes it refuse requests. */
export async function startChat(t) {
  const chat = { status: 200, messages: [], heartbeats: 0 };
  const server = createServer(async (request, response) => {
    const body = await text(request).catch(() => "");
    if (chat.status === 200 && request.method === "GET") chat.heartbeats += 1;
    else if (chat.status === 200) chat.messages.push(body);
    response.writeHead(chat.status).end();
  });
  await once(server.listen(0, OWN_ADDRESS), "listening");
  t.after(() => { server.close().closeAllConnections(); });
  const origin = `http://${OWN_ADDRESS}:${server.address().port}`;
  return Object.assign(chat, {
    address: `slack+${origin}/hooks/s3cret-token`,
    heartbeatUrl: `${origin}/ping/s3cret-token`,
    waitFor: (pattern) => until(`a message matches ${pattern}`, () => chat.messages.find((message) => pattern.test(message))),
  });
}
