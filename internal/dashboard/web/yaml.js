// The YAML at the end of an object's page.

import { h, show } from "./dom.js";
import { withToken } from "./session.js";

const requestTimeout = 30_000; // milliseconds

export class YamlPanel {
  #text = h("pre", { tabindex: 0 });
  #note = h("p", { class: "refusal" });
  #request = new AbortController();
  #isLoading = false;
  #url;

  element = h("details", { class: "yaml", "data-own": true, "data-key": "yaml" }, h("summary", {}, "YAML"), this.#note, this.#text);

  /** @param {Record<string, string>} object its kind, namespace and name */
  constructor(object) {
    this.#url = withToken(`data/yaml?${new URLSearchParams(object)}`);
    this.element.addEventListener("toggle", () => this.refresh());
  }

  /** refresh loads the YAML if the panel is open. After an error, the last text stays. */
  async refresh() {
    if (!this.element.open || this.#isLoading) return;

    this.#isLoading = true;
    try {
      const signal = AbortSignal.any([this.#request.signal, AbortSignal.timeout(requestTimeout)]);
      const response = await fetch(this.#url, { signal });
      const text = await response.text();
      if (!response.ok) throw new Error(text.trim());
      show(this.#text, text);
      show(this.#note);
    } catch (error) {
      show(this.#note, `Cannot update the YAML: ${/** @type {Error} */ (error).message}`);
    }
    this.#isLoading = false;
  }

  end() {
    this.#request.abort();
  }
}
