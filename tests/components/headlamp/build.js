// Writes dist/, which the tests use in place of /headlamp/frontend from Headlamp's image.
import assert from 'node:assert';
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import fs from 'node:fs';
import { build } from 'esbuild';

// Download this package directly. As a dependency in package.json, it would pull in Storybook, ESLint and much more.
const PACKAGE = '@kinvolk/headlamp-plugin@0.14.0';
const SHA512 = 'oVIqpSzf2zZfZG44gwrGI8xTLImCIKupUJ26k7ZhVrFSUBY9Ga+R66tfCdN4Q/ShYha/8J+qlpy5ac9PjRq2KA==';
const cwd = 'node_modules/headlamp';
fs.mkdirSync(cwd, { recursive: true });
const archive = execFileSync('npm', ['pack', '--loglevel=error', '--prefer-offline', PACKAGE], { cwd })
  .toString()
  .trim();
assert.equal(
  createHash('sha512')
    .update(fs.readFileSync(`${cwd}/${archive}`))
    .digest('base64'),
  SHA512,
);
execFileSync('tar', ['xzf', archive, '--strip-components=2', 'package/lib'], { cwd });

// The tests need no editor, charts, map or icons. Imports from these packages render nothing.
const unusedImports =
  /monaco-editor|^(recharts|elkjs|@xyflow|@apidevtools|@iconify|@mui\/(icons-material|lab|x-))|\.svg\?react$/;
const stubModule =
  'const none = () => null; module.exports = Object.setPrototypeOf(() => null, new Proxy({}, { get: () => none }));';
function setup(bundler) {
  bundler.onResolve({ filter: unusedImports }, () => ({ path: 'nothing', namespace: 'unused' }));
  bundler.onLoad({ filter: /./, namespace: 'unused' }, () => ({ contents: stubModule }));
  // Make the import of a translation behave as under Vite: drop `?import=default`, and turn a missing file into a rejected promise.
  bundler.onLoad({ filter: /headlamp\/i18n\/config\.js$/ }, ({ path }) => ({
    contents: fs.readFileSync(path, 'utf8').replace(/(import\(.*)\?import=default`\)/, '(async () => $1`))()'),
  }));
}

await build({
  entryPoints: ['index.jsx'],
  outdir: 'dist/assets',
  bundle: true,
  format: 'esm',
  jsx: 'automatic',
  mainFields: ['browser', 'module', 'main'],
  loader: { '.svg': 'dataurl', '.woff2': 'dataurl' },
  define: { global: 'globalThis', 'import.meta.env': '{}', 'process.env.NODE_ENV': '"production"' },
  plugins: [{ name: 'headlamp', setup }],
});
fs.copyFileSync('index.html', 'dist/index.html');
