/**
 * Selects the design tokens: the user's theme and the cluster's colour.
 * @module
 */

const THEMES = ["system", "light", "dark"];
const STORAGE_KEY = "highwater.theme";

const root = document.documentElement;
const favicon = /** @type {HTMLLinkElement} */ (document.querySelector("link[rel=icon]"));
const defaultFaviconUrl = favicon.href;

export function currentTheme() {
  return root.dataset.theme ?? THEMES[0];
}

export function restoreTheme() {
  try {
    root.dataset.theme = localStorage.getItem(STORAGE_KEY) ?? THEMES[0];
  } catch {
    // The browser blocks storage, so the system's theme applies.
  }
}

export function cycleTheme() {
  root.dataset.theme = THEMES[(THEMES.indexOf(currentTheme()) + 1) % THEMES.length];
  try {
    localStorage.setItem(STORAGE_KEY, currentTheme());
  } catch {
    // The browser blocks storage, so the choice lasts until the next reload.
  }
}

/**
 * Colours the header and the tab's icon.
 * @param {string | null} color a value of `highwater.cluster.color`
 */
export function applyClusterColor(color) {
  if (root.getAttribute("data-cluster-color") === color) return;
  if (color === null) root.removeAttribute("data-cluster-color");
  else root.setAttribute("data-cluster-color", color);
  favicon.href = defaultFaviconUrl;
  // If the icon cannot be fetched, the default one stays.
  if (color !== null) tintFavicon().catch(() => {});
}

async function tintFavicon() {
  const source = await (await fetch(defaultFaviconUrl)).text();
  const fill = getComputedStyle(root).getPropertyValue("--color-cluster");
  favicon.href = `data:image/svg+xml,${encodeURIComponent(source.replace(/fill="#\w+"/, `fill="${fill}"`))}`;
}
