// What a program can import, from the package and from an installation by the git URL.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';

const ts = createRequire(import.meta.url)('typescript');
const tests = fileURLToPath(new URL('.', import.meta.url));

/** For a git URL, npm packs the root of the project. Returns a folder that has installed that. */
function installFromRoot() {
  const folder = join(tests, 'from_git');
  const target = join(folder, 'node_modules/pg-idempotency');
  mkdirSync(target, { recursive: true });
  const archive = execFileSync('npm', ['pack', '--silent', '--pack-destination', folder]);
  const file = join(folder, String(archive).trim());
  execFileSync('tar', ['--extract', '--file', file, '--directory', target, '--strip-components=1']);
  return folder;
}

const installations = [
  { source: 'the package', folder: tests, home: 'pg-idempotency' },
  { source: 'a git URL', folder: installFromRoot(), home: 'pg-idempotency/client/node' },
];

// Each has the options of TypeScript, and the kind of the importing file.
const { ModuleKind, ModuleResolutionKind } = ts;
const resolutions = {
  node10: [ModuleResolutionKind.Node10],
  'node16 in CommonJS': [ModuleResolutionKind.Node16, ModuleKind.CommonJS],
  'node16 in an ES module': [ModuleResolutionKind.Node16, ModuleKind.ESNext],
  'nodenext in CommonJS': [ModuleResolutionKind.NodeNext, ModuleKind.CommonJS],
  'nodenext in an ES module': [ModuleResolutionKind.NodeNext, ModuleKind.ESNext],
  bundler: [ModuleResolutionKind.Bundler],
};

for (const { source, folder, home } of installations) {
  const program = join(folder, 'program.cjs');
  writeFileSync(program, 'module.exports = (path) => import(path);');
  const require = createRequire(program);
  const installed = join(folder, 'node_modules', home);

  for (const [way, load] of Object.entries({ require, import: require(program) })) {
    test(`from ${source}, ${way} finds the package and its fingerprint`, async () => {
      const { protect } = await load('pg-idempotency');
      const { coveredBody, fingerprintOf } = await load('pg-idempotency/fingerprint');
      for (const one of [protect, coveredBody, fingerprintOf]) assert.equal(typeof one, 'function');
    });
  }

  test(`from ${source}, the schema and the command are found`, () => {
    assert.equal(require.resolve('pg-idempotency/schema.sql'), join(installed, 'schema.sql'));
    const manifest = require.resolve('pg-idempotency/package.json');
    assert.ok(existsSync(join(dirname(manifest), require(manifest).bin['pg-idempotency'])));
  });

  test(`from ${source}, nothing else can be imported`, () => {
    const { exports } = require('pg-idempotency/package.json');
    const paths = ['.', './fingerprint', './schema.sql', './package.json'];
    assert.deepEqual(Object.keys(exports), paths);
  });

  test(`from ${source}, TypeScript finds the types under each moduleResolution`, () => {
    for (const [name, [moduleResolution, kind]] of Object.entries(resolutions)) {
      const [path, options] = ['pg-idempotency', { moduleResolution }];
      const [cache, reference] = [undefined, undefined];
      const found = ts.resolveModuleName(path, program, options, ts.sys, cache, reference, kind);
      assert.equal(found.resolvedModule?.resolvedFileName, join(installed, 'src/index.d.ts'), name);
    }
  });

  test(`from ${source}, the tests and the configuration of the tools are not installed`, () => {
    const isForDevelopment = (file) => /^(test|tsconfig|eslint|\.prettier)/.test(file);
    for (const path of ['pg-idempotency', home])
      assert.deepEqual(
        readdirSync(join(folder, 'node_modules', path)).filter(isForDevelopment),
        [],
      );
  });
}
