// Starts the page. The server puts this into index.html.
// A browser never asks again for a module that it has lost, and a port-forward loses requests. So all
// files come in one answer, and the modules are made from their text.

const RETRY_MS = 1000;
const PATIENCE_MS = 60000;

async function download() {
  for (;;) {
    try {
      return await (await fetch("files", { signal: AbortSignal.timeout(PATIENCE_MS) })).json();
    } catch {
      await new Promise((done) => setTimeout(done, RETRY_MS));
    }
  }
}

// The server answers these while the modules load. A reload may have chosen another map.
const first = ["now/0", ...(performance.getEntriesByType("navigation")[0]?.type === "navigate" ? ["workloads/60/"] : [])];
const downloading = download();
const request = (path) => fetch(path, { cache: "no-store", signal: AbortSignal.timeout(PATIENCE_MS) }).catch(() => null);
globalThis.begun = new Map(first.map((path) => [path, request(path)]));

const files = await downloading;
const addresses = {};

function addressOf(name) {
  const linked = () => files[name].replace(/ from "\.\/([\w.-]+)";$/gm, (_, other) => ` from "${addressOf(other)}";`);
  addresses[name] ??= URL.createObjectURL(new Blob([linked(), `\n//# sourceURL=${name}`], { type: "text/javascript" }));
  return addresses[name];
}

const style = new CSSStyleSheet();
style.replaceSync(files["style.css"]);
document.adoptedStyleSheets = [style];
addressOf("main.js");
// All at once, because the browser would find them level by level.
await Promise.all(Object.values(addresses).map((address) => import(address)));
