// Asks the server of this page. All addresses are relative, so the page also works behind a proxy.

// A port-forward loses answers, or keeps them forever. No question changes anything.
const ATTEMPTS = 4;
const PATIENCE_MS = 60000;

export class Refused extends Error {}
export class Lost extends Error {}

export const ask = (...words) => askWithin(PATIENCE_MS, ...words);

export async function askWithin(patience, ...words) {
  for (let attempt = 1; ; attempt++) {
    try {
      const path = words.map(encodeURIComponent).join("/");
      // loader.js has asked the first questions.
      const early = globalThis.begun.get(path);
      globalThis.begun.delete(path);
      const answer = (await early) ?? (await fetch(path, { cache: "no-store", signal: AbortSignal.timeout(patience) }));
      if (!answer.ok) throw new Refused((await answer.text()).trim());
      return await answer.json();
    } catch (error) {
      if (error instanceof Refused) throw error;
      if (attempt === ATTEMPTS) throw new Lost("weave web does not answer.");
    }
  }
}
