// Ranks named things by how well they match what the user has typed.

import { compareNames } from "./format.js";

/**
 * @typedef {object} Searchable
 * @property {string} kind Such as "service". A word of the query may name it.
 * @property {string} name
 * @property {string} [id] Matches from its beginning.
 * @property {string} [detail] Further text, such as an image or an address.
 * @property {boolean} [isFoundOnlyById]
 */

/** The cost of each kind of match. The results with the lowest sum over the query's words come first. */
const COST = { name: 0, word: 1, prefix: 2, wordPrefix: 3, kind: 3, id: 4, substring: 5, detail: 7, subsequence: 9, none: Infinity };
/** The length from which a word is also tried as an ID or as an abbreviation. Shorter words would match nearly everything. */
const MIN_LOOSE_MATCH_LENGTH = 3;
const SEPARATOR = /[^\p{L}\p{N}]/u;

/**
 * Whether a text contains the characters of a word in their order, as `shop_web` contains `shweb`.
 * @param {string} text
 * @param {string} word
 */
function hasSubsequence(text, word) {
  let next = 0;
  for (let at = 0; at < text.length && next < word.length; at++) if (text[at] === word[next]) next++;
  return next === word.length;
}

/**
 * @param {string} name
 * @param {string} word
 */
function nameCost(name, word) {
  if (name === word) return COST.name;
  let best = COST.none;
  for (let at = name.indexOf(word); at >= 0; at = name.indexOf(word, at + 1)) {
    const startsWord = SEPARATOR.test(name[at - 1] ?? " "), endsWord = SEPARATOR.test(name[at + word.length] ?? " ");
    best = Math.min(best, !startsWord ? COST.substring : endsWord ? COST.word : at === 0 ? COST.prefix : COST.wordPrefix);
  }
  return best;
}

/**
 * @param {Searchable} entry
 * @param {string} word In lower case.
 */
function wordCost(entry, word) {
  const isLong = word.length >= MIN_LOOSE_MATCH_LENGTH, name = entry.name.toLowerCase();
  const idCost = isLong && entry.id?.startsWith(word) ? COST.id : COST.none;
  if (entry.isFoundOnlyById) return idCost;
  const best = Math.min(nameCost(name, word), idCost, isLong && `${entry.kind}s`.startsWith(word) ? COST.kind : COST.none);
  if (best < COST.none) return best;
  if (entry.detail?.toLowerCase().includes(word)) return COST.detail;
  return isLong && hasSubsequence(name, word) ? COST.subsequence : COST.none;
}

/** @param {string} query */
export const wordsOf = (query) => query.toLowerCase().split(/\s+/).filter(Boolean);

/**
 * Returns the entries that match every word of the query, best first. Among equal matches, the kinds keep their order in `entries`.
 * @template {Searchable} Entry
 * @param {Entry[]} entries
 * @param {string} query
 */
export function search(entries, query) {
  const words = wordsOf(query);
  const kinds = [...new Set(entries.map((entry) => entry.kind))];
  return entries
    .map((entry) => ({ entry, cost: words.reduce((sum, word) => sum + wordCost(entry, word), 0), kind: kinds.indexOf(entry.kind) }))
    .filter(({ cost }) => cost < COST.none)
    .sort((a, b) => a.cost - b.cost || a.kind - b.kind || a.entry.name.length - b.entry.name.length || compareNames(a.entry.name, b.entry.name))
    .map(({ entry }) => entry);
}
