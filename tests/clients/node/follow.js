// Follows each topic from its beginning, with one default consumer per topic, until it is stopped.
//
// client=kafkajs|platformatic bootstrap= topics=a,b:read_committed
//
// A topic may name an isolation level. Prints a line for each record.
'use strict';

const options = Object.fromEntries(process.argv.slice(2).map((arg) => arg.split('=')));
const brokers = options.bootstrap.split(',');

function report(topic, offset, value) {
  console.log(JSON.stringify({ topic, offset: Number(offset), bytes: value?.length ?? -1 }));
}

async function kafkajs(topic, isolation) {
  const { Kafka, logLevel } = require('kafkajs');
  const settings = isolation ? { readUncommitted: isolation === 'read_uncommitted' } : {};
  const consumer = new Kafka({ brokers, logLevel: logLevel.NOTHING }).consumer({ groupId: `kafkajs-${topic}`, ...settings });
  await consumer.connect();
  await consumer.subscribe({ topics: [topic], fromBeginning: true });
  await consumer.run({ eachMessage: async ({ message }) => report(topic, message.offset, message.value) });
}

async function platformatic(topic, isolation) {
  const { Consumer, FetchIsolationLevels } = require('@platformatic/kafka');
  const settings = isolation ? { isolationLevel: FetchIsolationLevels[isolation.toUpperCase()] } : {};
  const consumer = new Consumer({ clientId: 'platformatic', groupId: `platformatic-${topic}`, bootstrapBrokers: brokers });
  for await (const message of await consumer.consume({ topics: [topic], mode: 'earliest', ...settings })) {
    report(topic, message.offset, message.value);
  }
}

for (const topic of options.topics.split(',')) {
  ({ kafkajs, platformatic })[options.client](...topic.split(':'));
}
