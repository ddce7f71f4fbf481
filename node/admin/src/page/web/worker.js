/**
 * The worker that all tabs of a browser share.
 * @module
 */

import { serve } from "./stream.js";

/** @type {any} */ (self).onconnect = (/** @type {MessageEvent} */ { ports: [port] }) => serve(port);
