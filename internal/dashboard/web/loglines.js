// The lines of a log on the page, with their colors and the matches of a search.

import { AnsiDecoder } from "./ansi.js";
import { h } from "./dom.js";
import { dateOf } from "./time.js";

/** @typedef {import("./ansi.js").Segment} Segment */
/** @typedef {{text: string, segments: Segment[], element: HTMLElement}} Line */

// These limit what the page keeps. The oldest lines are dropped first, and a longer line continues on the next line.
const maxLines = 5000;
const maxCharacters = 1_000_000;
const maxLineLength = 20_000;
const maxSegments = 500; // with their own style, in one line

const timestamp = /^(\d{4}-\d\d-\d\dT[\d:]{8})[\d.]*(Z|[+-][\d:]{5}) /;

export class LogLines {
  element = h("pre", { class: "log", tabindex: 0, role: "region", "aria-label": "Log" });
  /** @type {Line[]} */
  #lines = [];
  #decoder = new AnsiDecoder();
  #characters = 0;
  /** @type {RegExp | undefined} */
  #pattern;

  clear() {
    this.element.replaceChildren();
    this.#lines = [];
    this.#decoder = new AnsiDecoder();
    this.#characters = 0;
  }

  /**
   * append adds output. If the log is scrolled to its end, it stays there.
   * @param {string} chunk
   */
  append(chunk) {
    const { element } = this;
    const atEnd = element.scrollHeight - element.scrollTop - element.clientHeight < 30;
    const changed = new Set(this.#decoder.write(chunk).flatMap(({ text, style }) => text.split(/(?<=\n)/).map((part) => this.#add({ text: part, style }))));
    while (this.#lines.length > maxLines || this.#characters > maxCharacters) {
      const [oldest] = this.#lines.splice(0, 1);
      this.#characters -= oldest.text.length;
      oldest.element.remove();
      changed.delete(oldest);
    }
    for (const line of changed) this.#draw(line);
    if (atEnd) element.scrollTop = element.scrollHeight;
  }

  /**
   * search shows only the lines that contain a text, ignoring case. An empty text shows all lines.
   * @param {string} text
   */
  search(text) {
    this.#pattern = text ? new RegExp(text.replaceAll(/[\\^$.*+?()[\]{}|]/g, "\\$&"), "gi") : undefined;
    for (const line of this.#lines) this.#draw(line);
    this.element.scrollTop = this.element.scrollHeight;
  }

  count() {
    return { all: this.#lines.length, shown: this.#lines.filter((line) => !line.element.hidden).length };
  }

  /** @param {Segment} segment has no line break before its end */
  #add(segment) {
    let line = this.#lines.at(-1);
    if (!line || line.text.endsWith("\n") || line.text.length > maxLineLength) {
      line = { text: "", segments: [], element: this.element.appendChild(h("span", { class: "line" })) };
      this.#lines.push(line);
    }
    const last = line.segments.at(-1);
    if (last && (last.style === segment.style || line.segments.length >= maxSegments)) last.text += segment.text;
    else line.segments.push(segment);
    line.text += segment.text;
    this.#characters += segment.text.length;
    return line;
  }

  /** @param {Line} line */
  #draw({ text, segments, element }) {
    const time = timestamp.exec(text);
    const start = time?.[0].length ?? 0;
    const shortTime = time ? `${dateOf(time[1] + time[2])} ` : "";
    const shown = shortTime + text.slice(start);
    const matches = this.#pattern ? [...shown.matchAll(this.#pattern)].map((m) => [m.index, m.index + m[0].length]) : [];
    element.hidden = Boolean(this.#pattern) && matches.length === 0;
    if (element.hidden) return element.replaceChildren();
    const parts = [highlight(shown, 0, shortTime.length, matches, "fg-gray")];
    let end = shortTime.length - start;
    for (const segment of segments) {
      const from = Math.max(end, shortTime.length);
      end += segment.text.length;
      parts.push(highlight(shown, from, end, matches, segment.style));
    }
    element.replaceChildren(...parts.filter((part) => part !== null));
  }
}

/**
 * highlight returns an element for a part of a line, in which the matches are marked. A match may extend over several parts.
 * @param {string} text
 * @param {number} from
 * @param {number} to
 * @param {number[][]} matches the start and the end of each match
 * @param {string} style
 */
function highlight(text, from, to, matches, style) {
  if (to <= from) return null;
  const parts = [];
  for (const [start, end] of matches.filter(([start, end]) => start < to && end > from).slice(0, maxSegments)) {
    const [first, last] = [Math.max(start, from), Math.min(end, to)];
    parts.push(text.slice(from, first), h("mark", {}, text.slice(first, last)));
    from = last;
  }
  return h("span", { class: style || null }, parts, text.slice(from, to));
}
