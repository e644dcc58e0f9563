// The light or dark theme: the system's, until the user chooses one.

import { Store } from "./store.js";

const THEME_KEY = "swarm-theme";
const systemIsDark = matchMedia("(prefers-color-scheme: dark)");

/** @returns {"light" | "dark"} */
function currentTheme() {
  const chosen = localStorage.getItem(THEME_KEY);
  if (chosen === "light" || chosen === "dark") return chosen;
  return systemIsDark.matches ? "dark" : "light";
}

/** The theme, for code that draws on a canvas. Style sheets use `light-dark()`. */
export const theme = new Store(currentTheme());

function applyTheme() {
  document.documentElement.dataset.theme = currentTheme();
  theme.set(currentTheme());
}

export function toggleTheme() {
  localStorage.setItem(THEME_KEY, theme.value === "dark" ? "light" : "dark");
  applyTheme();
}

systemIsDark.addEventListener("change", applyTheme);
applyTheme();
