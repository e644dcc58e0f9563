// Saves text from the page as a file.

/**
 * @param {string} name
 * @param {string[]} parts
 */
export function saveFile(name, parts) {
  const url = URL.createObjectURL(new Blob(parts, { type: "text/plain" }));
  Object.assign(document.createElement("a"), { href: url, download: name }).click();
  URL.revokeObjectURL(url);
}
