/** React hooks for leftfold.js; react.d.ts has their types.
 *
 *     const { data: price } = useLive(app.Lot(id), "PriceOf");
 *     useEvents(app.Lot(id), "Sold", sold => notify(sold));
 *     const { state } = useStatus(app);
 *
 * Actors and fields are compared by value, so both can be written inline. A null actor subscribes to nothing.
 */

import { useEffect, useRef, useState } from "react";

const ADDRESS = Symbol.for("leftfold.address");
const LOADING = { data: undefined, error: null };

/** A string that is the same for equal values. */
function fingerprint(value) {
  return JSON.stringify(value, (_, part) => {
    if (typeof part === "bigint") return `${part}n`;
    return part instanceof Map || part instanceof Set ? [...part] : part;
  });
}

export function useLive(actor, query, fields = {}) {
  const [client, ...address] = actor?.[ADDRESS] ?? [];
  const asked = fingerprint([address, query, fields]);
  const [latest, setLatest] = useState(null);
  useEffect(() => {
    const show = result => setLatest({ client, asked, result });
    return actor?.live(query, fields, data => show({ data, error: null }), {
      error: error => show({ data: undefined, error }),
    });
  }, [client, asked]);
  // The answer to an earlier question must not be shown for this one.
  return latest?.asked === asked && latest.client === client ? latest.result : LOADING;
}

export function useEvents(actor, event, take, options = {}) {
  const [client, ...address] = actor?.[ADDRESS] ?? [];
  const asked = fingerprint([address, event]);
  const callbacks = useRef(null);
  const seen = useRef(null);
  useEffect(() => { callbacks.current = { ...options, take }; });
  useEffect(() => {
    // React may run an effect again with the same state. It then resumes, so that no event comes twice.
    if (seen.current?.asked !== asked || seen.current.client !== client) seen.current = { client, asked, after: options.after };
    const resume = seen.current;
    return actor?.on(event, (message, at, key) => {
      resume.after = at;
      callbacks.current.take(message, at, key);
    }, {
      after: resume.after,
      last: options.last,
      gap: options.gap && (() => callbacks.current.gap?.()),
      error: options.error && (error => callbacks.current.error?.(error)),
    });
  }, [client, asked]);
}

export function useStatus(app) {
  const [status, setStatus] = useState({ state: "reconnecting", why: "", caller: null });
  useEffect(() => {
    const stop = app.status((state, why) => setStatus({ state, why, caller: app.caller }));
    return () => { stop(); };
  }, [app]);
  return status;
}
