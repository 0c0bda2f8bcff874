// Each import that worked in version 1.3 or 1.4 still works, with the names in exports_*.json.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, readdirSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';

const ts = createRequire(import.meta.url)('typescript');
const modules = JSON.parse(readFileSync('client/node/test/exports_1.3.json', 'utf8'));
// The files in the folders of 1.4 could be imported only with their extension.
const addedFiles = JSON.parse(readFileSync('client/node/test/exports_1.4.json', 'utf8'));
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
  { source: 'the package', folder: tests, prefix: 'pg-idempotency' },
  { source: 'a git URL', folder: installFromRoot(), prefix: 'pg-idempotency/client/node' },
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

for (const { source, folder, prefix } of installations) {
  const program = join(folder, 'program.cjs');
  writeFileSync(program, 'module.exports = (path) => import(path);');
  const require = createRequire(program);
  const installed = join(folder, 'node_modules', prefix);
  const mainPaths = ['pg-idempotency', prefix];

  for (const [way, load] of Object.entries({ require, import: require(program) })) {
    test(`from ${source}, ${way} finds each module with its names`, async () => {
      const imports = Object.entries(modules).flatMap(([module, names]) => [
        [`${prefix}/${module}`, names],
        [`${prefix}/${module}.js`, names],
      ]);
      for (const [file, names] of Object.entries(addedFiles))
        imports.push([`${prefix}/${file}`, names]);
      for (const [path, names] of [...imports, ...mainPaths.map((one) => [one, modules.index])]) {
        const exported = await load(path);
        const missing = names.filter((name) => exported[name] === undefined);
        assert.deepEqual(missing, [], path);
      }
    });
  }

  test(`from ${source}, the command, the manifest and the other files are found`, () => {
    for (const path of mainPaths.flatMap((one) => [`${one}/package`, `${one}/package.json`]))
      assert.equal(require(path).name, 'pg-idempotency');
    for (const file of ['command.js', 'schema.sql', 'index.d.ts', 'README.md', 'LICENSE'])
      assert.equal(require.resolve(`${prefix}/${file}`), join(installed, file));
    assert.equal(require.resolve(`${prefix}/command`), join(installed, 'command.js'));
  });

  test(`from ${source}, the files in internal/ cannot be imported`, () => {
    for (const file of readdirSync(join(installed, 'internal'))) {
      const code = 'ERR_PACKAGE_PATH_NOT_EXPORTED';
      assert.throws(() => require(`${prefix}/internal/${file}`), { code });
    }
  });

  test(`from ${source}, TypeScript finds the types under each moduleResolution`, () => {
    for (const [name, [moduleResolution, kind]] of Object.entries(resolutions)) {
      for (const path of [...mainPaths, `${prefix}/index`, `${prefix}/index.js`]) {
        const [cache, reference] = [undefined, undefined];
        const options = { moduleResolution };
        const found = ts.resolveModuleName(path, program, options, ts.sys, cache, reference, kind);
        const types = found.resolvedModule?.resolvedFileName;
        assert.equal(types, join(installed, 'index.d.ts'), `${path} with ${name}`);
      }
    }
  });

  test(`from ${source}, the tests and the configuration of the tools are not installed`, () => {
    const isForDevelopment = (file) => /^(test|tsconfig|eslint|\.prettier)/.test(file);
    for (const path of mainPaths)
      assert.deepEqual(
        readdirSync(join(folder, 'node_modules', path)).filter(isForDevelopment),
        [],
      );
  });
}
