// The modules that need no browser.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { check } from '../support/check.js';

// The console's directory has no package.json, so Node would not take its files for modules.
function load(name) {
  const source = fs.readFileSync(new URL(`../../../http/console/lib/${name}.js`, import.meta.url));
  return import(`data:text/javascript;base64,${source.toString('base64')}`);
}

export default async function () {
  const [format, json] = [await load('format'), await load('json')];

  await check('numbers get the unit that keeps them short', () => {
    for (const [name, value, expected] of [
      ['bytes', 0, '0 B'],
      ['bytes', 1023, '1023 B'],
      ['bytes', 1536, '1.5 KiB'],
      ['bytes', 2 ** 20 - 1, '1 MiB'],
      ['bytes', null, '–'],
      ['compact', 999.7, '1k'],
      ['compact', 12_345, '12.3k'],
      ['count', 1_234_567, '1,234,567'],
      ['percent', 0, '0%'],
      ['percent', 0.0004, '<0.1%'],
      ['percent', 0.0512, '5.1%'],
      ['percent', 0.637, '64%'],
      ['microseconds', 850, '850 µs'],
      ['microseconds', 1610, '1.61 ms'],
      ['seconds', 0, '0 s'],
      ['seconds', 59.7, '1 min'],
      ['seconds', 3725, '1 h 2 min'],
      ['duration', 604_800_000, '7 d'],
      ['timestamp', 9e18, '9000000000000000000'],
    ])
      assert.equal(format[name](value), expected);
  });

  await check('JSON is indented without changing a token', () => {
    const indented = (text) =>
      json
        .indentedTokens(text)
        .map(([, token]) => token)
        .join('');
    assert.equal(
      indented('{"b":1e400,"b":[ ],"1":["\\"}",{}]}'),
      '{\n  "b": 1e400,\n  "b": [],\n  "1": [\n    "\\"}",\n    {}\n  ]\n}',
    );
    assert.equal(indented('{"a":"trunc'), '{\n  "a": "trunc');
    assert.ok(indented('['.repeat(10_000)).length < 1_000_000);
  });

  await check('short nested JSON stays on one line', () => {
    const lines = ['{', '  "a": [', '    {"b": [1, "x,\\n"]},', '    {}', '  ]', '}'];
    assert.deepEqual(json.compactLines('{"a":[{"b":[1,"x,\\n"]},{}]}', 30), lines);
  });

  await check(
    'a diff has both sides in order, and the fewest changes unless there are very many',
    async () => {
      const { diff, isChange } = await load('diff');
      const verify = (before, after, commonCount) => {
        const rows = diff([...before], [...after]);
        assert.equal(rows.map((row) => before[row.before]).join(''), before);
        assert.equal(
          rows.map((row) => (row.after != null ? (before[row.before] ?? after[row.after]) : '')).join(''),
          after,
        );
        assert.equal(rows.filter((row) => !isChange(row)).length, commonCount);
      };
      const common = (a, b) => {
        if (!a || !b) return 0;
        if (a[0] === b[0]) return 1 + common(a.slice(1), b.slice(1));
        return Math.max(common(a.slice(1), b), common(a, b.slice(1)));
      };
      const texts = Array.from({ length: 63 }, (_, index) => (index + 1).toString(2).slice(1));
      for (const a of texts) for (const b of texts) verify(a, b, common(a, b));
      verify(`<${'a'.repeat(3000)}>`, `<${'b'.repeat(2000)}>`, 2);
    },
  );

  await check('each shown format is serialized exactly, or refused', async () => {
    const { serialize } = await load('../pages/messages/serializers');
    const uuid = '00112233-4455-6677-8899-aabbccddeeff';
    for (const [name, text, expected, ...refused] of [
      ['json', '1.0', '312e30', '{'],
      ['short', '-2', 'fffe', '32768', ''],
      ['integer', '256\n', '00000100', '0x10', '1.5'],
      ['long', '-9223372036854775808', '8000000000000000', '-9223372036854775809'],
      ['float', '0.1', '3dcccccd', '1e39', ''],
      ['float', '-inf', 'ff800000'],
      ['double', '-0.0', '8000000000000000', '1,5'],
      ['double', 'NaN', '7ff8000000000000'],
      ['uuid', uuid, Buffer.from(uuid).toString('hex'), '1'],
      ['binary_uuid', uuid, uuid.replaceAll('-', ''), '0011'],
      ['hex', '0x00 FE', '00fe', '0', 'zz'],
    ]) {
      assert.equal(Buffer.from(serialize(name, text, 'key'), 'base64').toString('hex'), expected);
      for (const other of refused) assert.throws(() => serialize(name, other, 'key'), /Invalid key/);
    }
  });

  await check('only objects and arrays count as JSON', () => {
    const texts = [['{"a":1}'], [' [1]'], ['12'], ['{a}'], ['{"a":', true], ['[INFO] started', true]];
    assert.deepEqual(
      texts.map((it) => json.isJson(...it)),
      [true, true, false, false, true, false],
    );
  });
}
