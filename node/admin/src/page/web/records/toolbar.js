/**
 * The controls above the table: filters, actions and display settings.
 * @module
 */

import { h, render } from "../lib/dom.js";
import { field, input, select } from "../ui/form.js";
import { icon } from "../ui/icon.js";
import { button } from "./controls.js";
import { openExportDialog } from "./export.js";
import { openProduceDialog } from "./produce.js";
import { NO_FILTERS, hasFilters, isSearch, orderOf, timeZoneOf } from "./query.js";
import { FORMATS } from "./record.js";
import { writeButton } from "./send-dialog.js";
import { browserTimeZone, timeHint, toLocalPosition, toUtcPosition } from "../lib/time-zone.js";

const DECODERS = [["auto", "Automatic"], ["schema", "Schema registry"], ...FORMATS, ["raw", "Raw"]];
const CONDITION_HINT = "A field, one of = != < <= > >= ~ (contains), and a value. Join conditions with &&.";

export class Toolbar {
  filters = {
    text: input("text", { placeholder: "Key, value or header" }),
    where: input("where", { placeholder: "customer.city=Paris && total>20", title: CONDITION_HINT }),
    partition: input("partition", { type: "number", min: 0, placeholder: "All" }),
    from: input("from", { placeholder: "Offset or time" }),
    until: input("until", { placeholder: "Offset or time" }),
    key: input("key"),
    key_hex: input("key_hex", { placeholder: "0x…" }),
    header: input("header"),
    committed: select("committed", [["", "Uncommitted"], ["true", "Committed"]], ""),
  };
  jumpTarget = input("jump", { required: true });
  /** The values that `update` has last written, so that it does not overwrite what the user has typed since. */
  appliedValues = new Map();

  /** @param {import("./browser.js").RecordBrowser} browser */
  constructor(browser) {
    this.browser = browser;
    const zones = new Set(["UTC", browser.query.tz || "UTC", ...Intl.supportedValuesOf("timeZone")]);
    this.settings = {
      key_format: select("key_format", DECODERS, "auto"),
      value_format: select("value_format", DECODERS, "auto"),
      avro_json: select("avro_json", [["", "Readable"], ["standard", "Standard"]], ""),
      tz: select("tz", [["", `Local (${browserTimeZone()})`], ...[...zones].map((zone) => [zone, zone])], ""),
      columns: input("columns", { placeholder: "status, customer.city", title: "Comma-separated fields of the value" }),
    };
    for (const [name, control] of Object.entries(this.settings)) {
      control.addEventListener("change", () => browser.changeDisplay({ [name]: control.value }));
    }
    this.order = select("order", [["newest_first", "Newest first"], ["oldest_first", "Oldest first"]], "newest_first");
    this.order.addEventListener("change", () => browser.changeQuery({ order: this.order.value, live: "" }));
    this.live = button("Live", () => this.toggleLive());
    this.clear = button("Clear", () => this.clearFilters(), { class: "ghost" });
    this.moreFilters = new Disclosure("record-filters", [icon("funnel"), "Filters"], this.secondaryFilterFields());
    this.display = new Disclosure("record-display", [icon("columns-3"), "Display"], this.displayFields());
    this.display.setExpanded(window.matchMedia("(min-width: 721px) and (min-height: 850px)").matches);
    this.element = h("div", { class: "record-toolbar" }, this.filterForm(), this.display.content);
  }

  filterForm() {
    const { browser, filters } = this;
    const onsubmit = (/** @type {SubmitEvent} */ event) => {
      event.preventDefault();
      const typed = this.typedFilters();
      browser.changeQuery({ ...typed, live: typed.from || typed.until ? "" : browser.query.live });
    };
    const produce = () => openProduceDialog(browser.query, browser);
    const mainRow = h(
      "div",
      { class: "record-search" },
      field("Contains", filters.text),
      field("Field condition", filters.where),
      h(
        "div",
        { class: "actions" },
        h("button", { type: "submit", class: "primary" }, icon("search"), "Search"),
        [this.clear, this.moreFilters.toggle, this.display.toggle],
      ),
      h(
        "div",
        { class: "actions" },
        this.live,
        button([icon("download"), "Export"], () => openExportDialog(browser.query)),
        writeButton(browser.query.topic, { label: "Produce", icon: "plus", run: produce }),
      ),
    );
    const props = { id: "record-query", role: "search", "aria-label": "Records", onsubmit };
    return h("form", props, mainRow, this.moreFilters.content);
  }

  secondaryFilterFields() {
    const { filters } = this;
    return [
      field("Partition", filters.partition),
      field("From", filters.from),
      field("Until (exclusive)", filters.until),
      field("Key contains", filters.key),
      field("Exact key (hex)", filters.key_hex),
      field("Header contains", filters.header),
      field("Isolation level", filters.committed),
    ];
  }

  displayFields() {
    const { settings } = this;
    return [
      field("Order", this.order),
      field("Key format", settings.key_format),
      field("Value format", settings.value_format),
      field("Avro JSON", settings.avro_json),
      field("Time zone", settings.tz),
      field("Field columns", settings.columns),
    ];
  }

  /** Renders the form that moves to an offset or a time. A search has no such position, so its range starts there. */
  jumpForm() {
    const label = "Jump to offset or time";
    const target = this.jumpTarget;
    target.placeholder = label;
    target.ariaLabel = label;
    const onsubmit = (/** @type {SubmitEvent} */ event) => {
      event.preventDefault();
      const { query } = this.browser;
      const position = toUtcPosition(target.value, timeZoneOf(query));
      this.browser.changeQuery({ [isSearch(query) ? "from" : "jump"]: position, order: "oldest_first", live: "" });
    };
    return h("form", { id: "record-jump", onsubmit }, target, h("button", { type: "submit" }, "Go"));
  }

  typedFilters() {
    const values = Object.fromEntries(Object.entries(this.filters).map(([name, control]) => [name, control.value]));
    const timeZone = timeZoneOf(this.browser.query);
    this.appliedValues.clear();
    return { ...values, from: toUtcPosition(values.from, timeZone), until: toUtcPosition(values.until, timeZone) };
  }

  clearFilters() {
    this.appliedValues.clear();
    this.filters.text.focus();
    this.browser.changeQuery(NO_FILTERS);
  }

  toggleLive() {
    if (this.browser.query.live) this.browser.stop();
    else this.browser.changeQuery({ ...this.typedFilters(), from: "", until: "", order: "", live: "true" });
  }

  /** Displays the browser's query. */
  update() {
    const { query } = this.browser;
    const timeZone = timeZoneOf(query);
    /** @type {Record<string, string>} */
    const values = {
      ...query,
      key_format: query.key_format || "auto",
      order: orderOf(query),
      from: toLocalPosition(query.from, timeZone),
      until: toLocalPosition(query.until, timeZone),
    };
    for (const control of [...Object.values(this.filters), ...Object.values(this.settings), this.order]) {
      const value = values[control.name];
      if (this.appliedValues.get(control) === value) continue;
      this.appliedValues.set(control, value);
      control.value = value;
      if (value && this.moreFilters.content.contains(control)) this.moreFilters.setExpanded(true);
    }
    this.filters.from.title = `${timeHint()} -N selects the last N records.`;
    for (const control of [this.filters.until, this.jumpTarget]) control.title = timeHint();
    this.clear.hidden = !hasFilters(query);
    render(this.live, query.live ? [icon("pause"), "Pause"] : [icon("play"), "Live"]);
  }
}

/** A row of fields, and the button that expands and collapses it. */
class Disclosure {
  /**
   * @param {string} id
   * @param {import("../lib/dom.js").Child[]} label
   * @param {HTMLElement[]} fields
   */
  constructor(id, label, fields) {
    this.content = h("div", { id, class: "record-fields" }, fields);
    this.toggle = button(label, () => this.setExpanded(Boolean(this.content.hidden)), { "aria-controls": id });
    this.setExpanded(false);
  }

  /** @param {boolean} isExpanded */
  setExpanded(isExpanded) {
    this.content.hidden = !isExpanded;
    this.toggle.ariaExpanded = String(isExpanded);
  }
}
