// Indents JSON token by token. Parsing and printing it would round large numbers, reorder numeric keys and
// drop duplicate ones.

const TOKEN = /"(?:[^"\\]|\\.)*"?|[{}[\],:]|[^\s"{}[\],:]+/gs;
const DEPTH_MAX = 40;
const OPENING = new Set(['{', '[']),
  CLOSING = new Set(['}', ']']);

/** Whether the text is a JSON object or array. A truncated one is recognized by its start. */
export function isJson(text, isTruncated) {
  if (isTruncated) return /^\s*(\{\s*"|\[\s*[[{"\d-])/.test(text);
  try {
    return /^\s*[[{]/.test(text) && JSON.parse(text) != null;
  } catch {
    return false;
  }
}

/** `[kind, text]` pairs, with the kinds `key`, `string`, `literal` and `punctuation`. */
export function indentedTokens(text) {
  const tokens = text.match(TOKEN) ?? [];
  let depth = 0;
  const lineBreak = () => `\n${'  '.repeat(Math.max(0, Math.min(depth, DEPTH_MAX)))}`;
  return tokens.map((token, index) => {
    if (token.startsWith('"')) return [tokens[index + 1] === ':' ? 'key' : 'string', token];
    if (OPENING.has(token)) {
      depth++;
      return ['punctuation', CLOSING.has(tokens[index + 1]) ? token : token + lineBreak()];
    }
    if (CLOSING.has(token)) {
      depth--;
      return ['punctuation', OPENING.has(tokens[index - 1]) ? token : lineBreak() + token];
    }
    if (token === ',') return ['punctuation', token + lineBreak()];
    return token === ':' ? ['punctuation', ': '] : ['literal', token];
  });
}

/** Indented lines, in which a nested object or array of at most `width` characters stays on one line. */
export function compactLines(text, width) {
  const [parts, starts] = [[], []];
  for (const [kind, token] of indentedTokens(text)) {
    const bracket = kind === 'punctuation' && token.trim();
    if (OPENING.has(bracket)) starts.push(parts.length);
    parts.push(token);
    const start = CLOSING.has(bracket) && starts.pop();
    if (!start || parts.length - start > width) continue;
    const line = parts.slice(start).join('').replace(/,\n */g, ', ').replace(/\n */g, '');
    // What contains objects tends to outgrow a line, and the new layout would look like a change.
    if (line.length <= width && !line.includes('{"', 1)) parts.splice(start, Infinity, line);
  }
  return parts.join('').split('\n');
}
