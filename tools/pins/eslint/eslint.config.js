// The rules for all JavaScript of the repository; tools/scripts/lint.sh says where the
// packages are.
const js = require('@eslint/js');
const globals = require('globals');

module.exports = [
  { ignores: ['**/ui/assets/dagre.mjs'] }, // not ours
  js.configs.recommended,
  { languageOptions: { globals: globals.node } },
  { files: ['**/*.js'], languageOptions: { sourceType: 'commonjs' } },
  { files: ['cmd/**/*.mjs'], languageOptions: { globals: globals.browser } }, // of pages
];
