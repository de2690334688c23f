// One broker with SCRAM and ACLs. `admin` may do anything, and `bob` may read only the topic `public`.

import { freeAddress, kafkaClient, millstream, scratchFile, startCluster } from './brokers.js';
import { openConsole } from './browser.js';
import { once } from './check.js';

const MECHANISM = 'SCRAM-SHA-512';
const SCRAM_MODULE = 'org.apache.kafka.common.security.scram.ScramLoginModule';

export const secured = once(async () => {
  const registryAddress = await freeAddress();
  const settings = {
    schema_registry_listen: registryAddress,
    console_writes: true,
    'sasl.enabled.mechanisms': MECHANISM,
    'authorizer.class.name': 'org.apache.kafka.metadata.authorizer.StandardAuthorizer',
    'super.users': 'User:admin;User:ANONYMOUS',
  };
  const formatArgs = ['--add-scram', `${MECHANISM}=[name=admin,password=admin-secret]`];
  const [broker] = await startCluster('secured', [settings], { protocol: 'SASL_PLAINTEXT', formatArgs });
  const properties = scratchFile('admin.properties', {
    'security.protocol': 'SASL_PLAINTEXT',
    'sasl.mechanism': MECHANISM,
    'sasl.jaas.config': `${SCRAM_MODULE} required username="admin" password="admin-secret";`,
  });
  const run = (args, input) =>
    millstream([...args, '--bootstrap', broker.address, '--command-config', properties], input);
  await run(['topic', 'create', 'public', 'private', 'listed']);
  await run(['produce', 'public'], 'for everybody\n');
  await run(['user', 'add', 'bob'], 'bob-secret\n');
  await run(['acl', 'add', '--allow-principal', 'User:bob', '--operation', 'read', '--topic', 'public']);
  await run(['acl', 'add', '--allow-principal', 'User:bob', '--operation', 'describe', '--topic', 'listed']);
  await run(['quota', 'set', '--user', 'bob', 'producer_byte_rate=1048576']);
  const sasl = { mechanism: MECHANISM.toLowerCase(), username: 'admin', password: 'admin-secret' };
  return { broker, registryAddress, run, client: (id) => kafkaClient(broker, id, sasl) };
});

export async function signIn(tab, user, password = `${user}-secret`) {
  await tab.fill({ User: user, Password: password });
  await tab.button('Sign in').click();
}

export async function openAs(user, address, options) {
  const tab = await openConsole((await secured()).broker, address, options);
  await signIn(tab, user);
  await tab.button('Sign out').waitFor();
  return tab;
}
