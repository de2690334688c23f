// The bytes for what a deserializer shows. Text that does not fit is an error, and is never wrapped around.

const DECIMAL = /^-?\d+(\.\d+)?(e[+-]?\d+)?$/i;
const NOT_FINITE = /^(NaN|-?inf|-?Infinity)$/;
const UUID = /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i;

/** The label of each format, and the function that returns the bytes for a text. */
export const SERIALIZERS = {
  json: ['JSON', json],
  short: ['Short', (text) => integer(text.trim(), 16)],
  integer: ['Integer', (text) => integer(text.trim(), 32)],
  long: ['Long', (text) => integer(text.trim(), 64)],
  float: ['Float', (text) => real(text.trim(), 32)],
  double: ['Double', (text) => real(text.trim(), 64)],
  uuid: ['UUID as text', (text) => new TextEncoder().encode(uuid(text.trim()))],
  binary_uuid: ['UUID as 16 bytes', (text) => hex(uuid(text.trim()).replaceAll('-', ''))],
  hex: ['Hex', hex],
};

/** Returns base64. `part` names the text in an error. */
export function serialize(format, text, part) {
  const [, toBytes] = SERIALIZERS[format];
  try {
    return btoa(Array.from(toBytes(text), (byte) => String.fromCharCode(byte)).join(''));
  } catch (error) {
    throw new Error(`Invalid ${part}: ${error.message}.`);
  }
}

function json(text) {
  JSON.parse(text);
  return new TextEncoder().encode(text);
}

function integer(text, bits) {
  const limit = 1n << BigInt(bits - 1);
  if (!/^-?\d+$/.test(text) || BigInt(text) < -limit || BigInt(text) >= limit) {
    throw new Error(`expected an integer from ${-limit} to ${limit - 1n}`);
  }
  const digits = BigInt.asUintN(bits, BigInt(text)).toString(16);
  return hex(digits.padStart(bits / 4, '0'));
}

function real(text, bits) {
  const view = new DataView(new ArrayBuffer(bits / 8));
  view[`setFloat${bits}`](0, Number(text.replace('inf', 'Infinity')));
  const fits = DECIMAL.test(text) && Number.isFinite(view[`getFloat${bits}`](0));
  if (!fits && !NOT_FINITE.test(text)) throw new Error(`expected a number that fits in ${bits} bits`);
  return new Uint8Array(view.buffer);
}

function uuid(text) {
  if (!UUID.test(text)) throw new Error('expected a UUID of 36 characters');
  return text;
}

function hex(text) {
  const digits = text.replace(/^\s*0x|\s/gi, '');
  if (digits.length % 2 || /[^\da-f]/i.test(digits)) throw new Error('expected pairs of hexadecimal digits');
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}
