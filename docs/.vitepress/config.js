import { existsSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { defineConfig } from "vitepress";

const docs = fileURLToPath(new URL("..", import.meta.url));
const repository = "https://github.com/meshnode/meshnode";

// A reader's page in start/ lists their guides.
function guidesOf(title, reader) {
  const page = readFileSync(path.join(docs, "start", `${reader}.md`), "utf8");
  return [title, "how-to", page.match(/(?<=how-to\/)[\w-]+/g).join(" ")];
}

// The sidebar, in reading order. Titles come from the pages.
const sections = [
  ["Start here", "start", "mesh entities apps operate"],
  [
    "Tutorials",
    "tutorials",
    "mesh-go simulator shard-http-app entity-typescript entity-python entity-go workflow",
  ],
  [
    "Concepts",
    "concepts",
    "how-it-works entities which state guarantees limits comparison decisions",
  ],
  guidesOf("For Go engineers", "mesh"),
  guidesOf("For app developers", "apps"),
  guidesOf("For operators", "operate"),
  [
    "Reference",
    "reference",
    "compatibility configuration tuning commands http connect sdks app-protocol app-connection harness-protocol " +
      "proxy errors types scenarios metrics logs protocol msgpack-rpc glossary",
  ],
];

const sidebar = sections.map(([text, dir, names]) => ({
  text,
  collapsed: false,
  items: names.split(" ").map((name) => ({
    text: readFileSync(path.join(docs, dir, `${name}.md`), "utf8")
      .match(/^# (.*)/m)[1]
      .replaceAll("`", ""),
    link: `/${dir}/${name}.md`,
  })),
}));

const listed = sidebar.flatMap((section) => section.items.map((item) => item.link));
for (const [, dir] of sections) {
  for (const file of readdirSync(path.join(docs, dir))) {
    if (file.endsWith(".md") && !listed.includes(`/${dir}/${file}`)) {
      throw new Error(`the sidebar lacks ${dir}/${file}`);
    }
  }
}

// Points links that leave docs/ at the repository. VitePress cannot check those, so this does.
function linkToSources(md) {
  md.core.ruler.push("link-to-sources", ({ tokens, env }) => {
    for (const link of tokens
      .flatMap((t) => t.children ?? [])
      .filter((t) => t.type === "link_open")) {
      const [href, anchor = ""] = link.attrGet("href").split(/(?=#)/);
      if (!href.startsWith("../")) continue;
      const target = path.resolve(path.dirname(env.path), href);
      // The SDK references are static files, which VitePress's router would report as missing.
      if (href.startsWith("../api/")) link.attrSet("target", "_self");
      if (target.startsWith(docs)) continue;
      if (!existsSync(target)) throw new Error(`dead link ${href} in ${env.relativePath}`);
      const file = path.relative(path.dirname(docs), target).replaceAll(path.sep, "/");
      link.attrSet("href", `${repository}/blob/main/${file}${anchor}`);
    }
  });
}

// VitePress checks the page of a link, but not its anchor.
function checkAnchors({ pages, outDir }) {
  for (const page of pages) {
    const file = path.join(outDir, page.replace(/md$/, "html"));
    for (const [, href, anchor] of readFileSync(file, "utf8").matchAll(
      /href="(\.[^"#]*)?#([^"]+)"/g,
    )) {
      const target = href ? path.resolve(path.dirname(file), href) : file;
      if (!readFileSync(target, "utf8").includes(`id="${anchor}"`)) {
        throw new Error(`dead link ${href ?? ""}#${anchor} in ${page}`);
      }
    }
  }
}

// VitePress does not check links to the SDK references.
function checkApiLinks({ pages, outDir }) {
  for (const page of pages) {
    const text = readFileSync(path.join(docs, page), "utf8");
    for (const [, file] of text.matchAll(/\]\(\.\.\/(api\/[^)#]+)/g)) {
      if (!existsSync(path.join(outDir, file))) {
        throw new Error(`dead link ${file} in ${page}; "npm run api" generates the references`);
      }
    }
  }
}

// Writes an index for language models (llmstxt.org), and each page's Markdown beside its HTML.
function writeLlmsTxt({ site, outDir }) {
  const lines = [`# ${site.title}`, "", `> ${site.description}`];
  for (const { text, items } of sidebar) {
    lines.push("", `## ${text}`, "");
    for (const { text, link } of items) {
      lines.push(`- [${text}](${site.base}${link.slice(1)})`);
      const page = readFileSync(path.join(docs, link), "utf8").replace(/^<!-- test: .*\n+/gm, "");
      writeFileSync(
        path.join(outDir, link),
        page.replaceAll("](../../", `](${repository}/blob/main/`),
      );
    }
  }
  writeFileSync(path.join(outDir, "llms.txt"), `${lines.join("\n")}\n`);
}

export default defineConfig({
  title: "meshnode",
  description: "Stateful services by key, with no coordinator to run.",
  markdown: { config: linkToSources, attrs: { disable: true } },
  buildEnd(config) {
    checkApiLinks(config);
    checkAnchors(config);
    writeLlmsTxt(config);
  },
  themeConfig: {
    sidebar,
    nav: [
      { text: "Tutorials", link: "/tutorials/entity-typescript", activeMatch: "/tutorials/" },
      { text: "Concepts", link: "/concepts/how-it-works", activeMatch: "/concepts/" },
      { text: "Guides", items: sidebar[0].items, activeMatch: "/(start|how-to)/" },
      { text: "Reference", link: "/reference/configuration", activeMatch: "/reference/" },
      {
        text: "API",
        items: [
          { text: "TypeScript", link: "/api/typescript/index.html", target: "_self" },
          { text: "Python", link: "/api/python/index.html", target: "_self" },
        ],
      },
      { text: "Source", link: repository },
    ],
    search: { provider: "local" },
    editLink: { pattern: `${repository}/edit/main/docs/:path` },
  },
});
