// Converts terminal output to styled text. It interprets colors and font styles, and drops all other control sequences.
// A style is a list of fixed class names, so a log cannot inject markup or CSS, and the style sheet keeps every combination readable.

/** @typedef {{text: string, style: string}} Segment */
/** @typedef {{fg?: string, bg?: string, bold?: boolean, dim?: boolean, italic?: boolean, underline?: boolean, inverse?: boolean}} Style */

/* eslint-disable no-control-regex -- these expressions exist to match control characters */

// The alternatives are a CSI sequence, a string such as a window title, any other escape sequence, and a single control character.
// A string ends with its line at the latest, so that it cannot hide the rest of the log.
const control = /(?:\x1b\[|\x9b)([0-?]*)[ -/]*([@-~])?|\x1b[\]PX^_][^\x07\x1b\x9c\n]*|\x1b[ -/]*[0-~]?|[\0-\x08\x0b-\x1f\x7f-\x9f]/g;

// incomplete matches a sequence at the end of a chunk that may continue in the next chunk.
const incomplete = /(?:(?:\x1b\[|\x9b)[0-?]*[ -/]*|\x1b[\]PX^_][^\x07\x1b\x9c\n]*|\x1b[ -/]*|\r)$/;

/* eslint-enable no-control-regex */

// maxSequence limits how many characters of an incomplete sequence are kept.
const maxSequence = 4096;

export class AnsiDecoder {
  /** @type {Style} */
  #style = {};
  #pending = "";

  /**
   * write decodes the next chunk of a stream.
   * @param {string} chunk
   * @returns {Segment[]}
   */
  write(chunk) {
    const all = this.#pending + chunk;
    const end = incomplete.exec(all)?.index ?? all.length;
    this.#pending = all.slice(end, end + maxSequence);
    const text = all.slice(0, end).replaceAll(/\r(?!\n)/g, " "); // separates the steps of a progress bar
    /** @type {Segment[]} */
    const segments = [];
    let from = 0;
    const addUpTo = (/** @type {number} */ to) => to > from && segments.push({ text: text.slice(from, to), style: classesOf(this.#style) });
    for (const match of text.matchAll(control)) {
      addUpTo(match.index);
      from = match.index + match[0].length;
      if (match[2] === "m" && /^[\d;:]*$/.test(match[1])) this.#style = applyCodes(this.#style, match[1]);
    }
    addUpTo(text.length);
    return segments;
  }
}

/** @param {Style} style */
function classesOf({ fg, bg, bold, dim, italic, underline, inverse }) {
  const [text, back] = inverse ? [undefined, fg ?? "gray"] : [fg ?? (dim && "gray"), bg];
  return [text && `fg-${text}`, back && `bg-${back}`, bold && "bold", italic && "italic", underline && "underline"].filter(Boolean).join(" ");
}

// Black and white become the default text color, because each of them is invisible in one of the themes.
const basic = [undefined, "red", "green", "yellow", "blue", "magenta", "cyan", undefined];

/** @type {Record<number, Style>} */
const attributes = {
  1: { bold: true }, 2: { dim: true }, 3: { italic: true }, 4: { underline: true }, 7: { inverse: true }, 22: { bold: false, dim: false },
  23: { italic: false }, 24: { underline: false }, 27: { inverse: false }, 39: { fg: undefined }, 49: { bg: undefined }, 90: { fg: "gray" },
};

/**
 * applyCodes returns the style after the parameters of a "select graphic rendition" sequence.
 * @param {Style} style
 * @param {string} parameters
 * @returns {Style}
 */
function applyCodes(style, parameters) {
  const codes = parameters.split(";").slice(0, 64);
  while (codes.length > 0) {
    const [code, ...parts] = (codes.shift() ?? "").split(":").map(Number);
    if (code === 0) style = {};
    else if (attributes[code]) style = { ...style, ...attributes[code] };
    else if (code === 38 || code === 48 || code === 58) { // 58 is the color of an underline
      const color = extendedColor(parts.length > 0 ? parts : codes.splice(0, codes[0] === "5" ? 2 : 4).map(Number));
      if (code !== 58) style = { ...style, [code === 38 ? "fg" : "bg"]: color };
    } else if ([3, 9].includes(Math.floor(code / 10))) style = { ...style, fg: basic[code % 10] };
    else if ([4, 10].includes(Math.floor(code / 10))) style = { ...style, bg: basic[code % 10] ?? "gray" };
  }
  return style;
}

/**
 * extendedColor returns the basic color that is nearest to one of 256 colors (mode 5) or to an RGB color (mode 2).
 * @param {number[]} parameters
 */
function extendedColor([mode, ...values]) {
  const n = values[0];
  if (mode === 5 && n < 16) return n === 8 ? "gray" : basic[n % 8];
  if (mode === 5 && n >= 232) return "gray";
  const rgb = mode === 5 ? [36, 6, 1].map((unit) => (Math.floor((n - 16) / unit) % 6) * 51) : values.slice(-3);
  const [low, high] = [Math.min(...rgb), Math.max(...rgb)];
  if (high - low < 40) return "gray";
  return basic[rgb.reduce((index, value, bit) => index + (value >= (low + high) / 2 ? 1 << bit : 0), 0)];
}
