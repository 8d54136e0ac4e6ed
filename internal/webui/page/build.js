// Compiles the page to the folder dist of the Go package.
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { basename } from "node:path";
import { build } from "esbuild";

const out = "../dist";
rmSync(`${out}/assets`, { recursive: true, force: true });
const result = await build({
	entryPoints: ["src/main.tsx"],
	outdir: `${out}/assets`,
	entryNames: "[name]-[hash]",
	chunkNames: "[name]-[hash]",
	bundle: true,
	splitting: true,
	format: "esm",
	target: "es2022",
	jsx: "automatic",
	jsxImportSource: "preact",
	minify: true,
	metafile: true,
	legalComments: "linked",
});
const entry = Object.entries(result.metafile.outputs).find(([, file]) => file.entryPoint === "src/main.tsx");
const html = readFileSync("src/index.html", "utf8")
	.replace("MAIN.js", basename(entry[0]))
	.replace("MAIN.css", basename(entry[1].cssBundle));
writeFileSync(`${out}/index.html`, html);
