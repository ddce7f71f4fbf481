/**
 * The riders' positions, read as server-sent events straight from a node.
 * @module
 */

/** A stream that moves to another node when its own fails. Behind a load balancer, `EventSource` would do that alone. */
export class Positions {
  /** The last position of each rider, and its arrival time. @type {Map<number, {lat: number, lon: number, time: number}>} */
  latest = new Map();
  /** The number of positions received. */
  count = 0;
  /** The node of the latest connection attempt. */
  node = 0;
  /** @type {EventSource | null} */
  #source = null;
  #lastEventId = "";

  get isOpen() {
    return this.#source?.readyState === EventSource.OPEN;
  }

  /**
   * Resumes on the next node, unless there is a connection.
   * @param {string} topic
   * @param {{id: number, http: string | null}[]} nodes
   */
  keepOpen(topic, nodes) {
    const serving = nodes.filter(({ http }) => http);
    const next = serving.find(({ id }) => id > this.node) ?? serving[0];
    if (this.#source || !next) return;
    const url = new URL(`${next.http}/topics/${topic}/events?key_format=text&value_format=json`);
    if (this.#lastEventId) url.searchParams.set("last_event_id", this.#lastEventId);
    const source = new EventSource(url);
    source.addEventListener("position", (event) => (this.#lastEventId = event.lastEventId));
    source.onmessage = (event) => this.#handleRecord(event);
    source.onerror = () => {
      source.close();
      this.#source = null;
    };
    this.#source = source;
    this.node = next.id;
  }

  /** @param {MessageEvent<string>} event */
  #handleRecord(event) {
    this.#lastEventId = event.lastEventId;
    const { rider, lat, lon } = JSON.parse(event.data).value ?? {};
    // Anybody may write to the topic.
    if (![rider, lat, lon].every(Number.isFinite)) return;
    this.latest.set(rider, { lat, lon, time: performance.now() });
    this.count += 1;
  }
}
