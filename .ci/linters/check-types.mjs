// Type-checks the JavaScript files that are its arguments. `tsc` would also report the older files that they import.
import path from 'node:path';
import { API, formatDiagnostics, ModuleKind, ScriptTarget } from 'typescript/sync';

const files = process.argv.slice(2).map((file) => path.resolve(file));
const packages = `${import.meta.dirname}/node_modules`;
using api = new API();
const program = api.createProgram(files, {
  allowJs: true,
  checkJs: true,
  module: ModuleKind.Preserve,
  noEmit: true,
  // `paths` ignores a package's `exports`.
  paths: { 'typescript/sync': [`${packages}/typescript/dist/api/sync/api.d.ts`], '*': [`${packages}/*`] },
  strict: true,
  target: ScriptTarget.ESNext,
  typeRoots: [`${packages}/@types`],
  types: ['node'],
});
const errors = [
  ...program.getProgramDiagnostics(),
  ...program.getGlobalDiagnostics(),
  ...program.getSyntacticDiagnostics(files),
  ...program.getSemanticDiagnostics(files),
];
process.stdout.write(formatDiagnostics(errors, program));
process.exitCode = errors.length === 0 ? 0 : 1;
