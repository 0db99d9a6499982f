import * as Y from "yjs";

/** A local copy of a document. Invariant: `doc` has all updates whose index is below `next`. */
export class Copy {
  doc = new Y.Doc();
  next = 0;
  /** Resolves once the local edits so far are committed. */
  saved = Promise.resolve();

  constructor(client, key) {
    this.client = client;
    this.key = key;
    this.doc.on("update", (update, origin) => {
      if (origin !== this) {
        this.saved = this.saved.then(() =>
          client.call("doc.Edit", key, Buffer.from(update).toString("base64")),
        );
      }
    });
  }

  /** Loads the document, and keeps it current. It yields each time that it has caught up. */
  async *follow() {
    for await (const { data } of this.client.subscribe("doc", this.key)) {
      if (data?.index < this.next) continue; // a page has included it
      if (data?.index === this.next && data.update) {
        this.#apply(data.update);
      } else {
        await this.#catchUp(); // a new connection, a gap, or a large update
      }
      yield;
    }
  }

  async #catchUp() {
    let page;
    do {
      page = await this.client.call("doc.Page", this.key, this.next);
      for (const update of page.updates) this.#apply(update);
    } while (page.more);
  }

  #apply(update) {
    Y.applyUpdate(this.doc, Buffer.from(update, "base64"), this);
    this.next++;
  }
}
