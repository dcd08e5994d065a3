// Uses the default kubeconfig with @kubernetes/client-node, which is installed in the directory that the argument names.
// Reads one command per line: `list`, `watch` or `exec POD`.
import { createRequire } from 'node:module';
import { createInterface } from 'node:readline';
import { PassThrough } from 'node:stream';
import { text } from 'node:stream/consumers';

const NAMESPACE = 'default';

const k8s = await import(createRequire(`${process.argv[2]}/`).resolve('@kubernetes/client-node'));
const config = new k8s.KubeConfig();
config.loadFromDefault();
const api = config.makeApiClient(k8s.CoreV1Api);

/** @type {Record<string, (argument: string) => Promise<void>>} */
const commands = {
  async list() {
    const { items } = await api.listNamespace();
    console.log('listed', ...items.map((item) => item.metadata.name));
  },
  watch() {
    return new Promise((resolve, reject) => {
      const onEvent = (_type, object) => console.log('event', object.metadata.name);
      const onDone = (error) => (error ? reject(error) : resolve());
      new k8s.Watch(config)
        .watch(`/api/v1/namespaces/${NAMESPACE}/configmaps`, { resourceVersion: '0' }, onEvent, onDone)
        .catch(reject);
    });
  },
  async exec(pod) {
    const output = new PassThrough();
    await new k8s.Exec(config).exec(NAMESPACE, pod, pod, ['echo', 'hello'], output, null, null, false);
    console.log('output', await text(output));
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const [command, argument] = line.split(' ');
  await commands[command](argument).catch((error) => console.log('failed:', error.message));
  console.log('finished');
}
