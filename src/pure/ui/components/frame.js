// What surrounds every page: the navigation, the cluster's health, and the warning about outdated data.

import { useCluster, useConnection } from "../lib/cluster.js";
import { capitalize, formatDuration } from "../lib/format.js";
import { troubledTones, worstTone } from "../lib/health.js";
import { classes, html, useEffect, useState } from "../lib/html.js";
import { address, href } from "../lib/router.js";
import { account, logOut } from "../lib/session.js";
import { useStore } from "../lib/store.js";
import { toggleTheme } from "../lib/theme.js";
import { SECTIONS } from "../pages/sections.js";
import { ActionHost } from "./action.js";
import { CurrentPage } from "./current-page.js";
import { Icon } from "./icon.js";
import { Notice } from "./layout.js";
import { CommandPalette } from "./palette.js";
import { Badge } from "./status.js";
import { clock, Message } from "./text.js";

/** @param {{ isOpen: boolean }} props Whether the navigation is unfolded on a narrow screen. */
function Navigation({ isOpen }) {
  const [segment = ""] = useStore(address).path;
  const troubled = Object.fromEntries(Object.entries(useCluster().health).map(([kind, indicators]) => [kind, troubledTones(indicators)]));
  const current = SECTIONS.find((section) => section.segment === segment)?.parent ?? segment;
  const user = useStore(account);
  return html`
    <nav id="navigation" class=${classes("navigation", isOpen && "open")} aria-label="Main">
      ${SECTIONS.map(({ segment: target, navigation }) => navigation && html`
        ${navigation.group && html`<span class="navigation-group">${navigation.group}</span>`}
        <a href=${href([target])} aria-current=${target === current ? "page" : undefined}>
          <${Icon} name=${navigation.icon} />${navigation.label}
          ${troubled[target]?.length > 0 && html`
            <span class="count ${worstTone(troubled[target])}">${troubled[target].length}<span class="visually-hidden"> in trouble</span></span>`}
        </a>`)}
      <div class="navigation-footer">
        <span class="muted">${user?.Name}</span>
        ${user?.HasSession && html`<button type="button" class="quiet" onClick=${logOut}>Log out</button>`}
      </div>
    </nav>`;
}

function Verdict() {
  const { status, error, isStale } = useConnection();
  const tone = error ? "bad" : !status || (isStale && status.HasLeader) ? "idle" : status.Tone;
  const text = error ? "no connection to the cluster" : status?.Verdict ?? "connecting…";
  return html`<a class="verdict" href="#/" aria-live="polite" title=${text}><${Badge} tone=${tone}>${capitalize(text)}<//></a>`;
}

function StaleDataWarning() {
  const { status, error, isStale, currentAt } = useConnection();
  useStore(clock);
  if (!isStale) return null;
  const title = currentAt === null ? "This is the last known state" : `This picture is ${formatDuration(Date.now() - currentAt)} old`;
  const cause = error || (status?.HasLeader ? "The manager is not responding."
    : "The cluster has no leader, so nothing can be changed, and failures are not noticed.");
  const fencing = status?.Cluster?.SelfFencing;
  return html`
    <div class="stale-warning" role="alert">
      <${Notice} tone="bad" title=${title}>
        <p><${Message} text=${cause} /></p>
        ${fencing && html`<p><${Message} text=${capitalize(fencing.Text)} />.</p>`}
      <//>
    </div>`;
}

/** Greys out the page while its data may be outdated, so that nothing looks healthy. */
function Content() {
  const { isStale } = useConnection();
  return html`<main id="content" class=${classes(isStale && "stale")} tabindex="-1"><${StaleDataWarning} /><${CurrentPage} /></main>`;
}

export function Frame() {
  const [isMenuOpen, setMenuOpen] = useState(false);
  useEffect(() => address.subscribe(() => setMenuOpen(false)), []);
  return html`
    <div class="frame">
      <header class="top-bar">
        <button type="button" class="skip-link" onClick=${() => document.getElementById("content")?.focus()}>Skip to the content</button>
        <button type="button" class="quiet icon-button menu-button" aria-label="Menu" aria-controls="navigation" aria-expanded=${isMenuOpen}
          onClick=${() => setMenuOpen(!isMenuOpen)}><${Icon} name="menu" /></button>
        <a class="brand" href="#/" aria-label="swarm"><img src="icon.svg" alt="" width="24" height="24" /><span>swarm</span></a>
        <${Verdict} />
        <${CommandPalette} />
        <button type="button" class="quiet icon-button" aria-label="Switch between the light and the dark theme" onClick=${toggleTheme}>
          <${Icon} name="theme" />
        </button>
      </header>
      <${Navigation} isOpen=${isMenuOpen} />
      <${Content} />
      <${ActionHost} />
    </div>`;
}
