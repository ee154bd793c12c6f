// Prints deliveries as the senders' own libraries sign them: for each event, the first one and a retry.
//
//     node webhook_deliveries.js stripe|standard|cloudevents SECRET
const [sender, secret] = process.argv.slice(2);
const json = {'content-type': 'application/json'};

const senders = {
  stripe() {
    const {webhooks} = require('stripe');
    const event = id => attempt => {
      const body = JSON.stringify({object: 'event', data: {object: {id: 'pi_1'}}, id, pending_webhooks: 2 - attempt});
      const timestamp = Math.floor(Date.now() / 1000) + attempt;
      const signature = webhooks.generateTestHeaderString({payload: body, secret, timestamp});
      return {headers: {...json, 'stripe-signature': signature}, body};
    };
    return {evt_1: event('evt_1'), evt_2: event('evt_2')};
  },
  standard() {
    const {Webhook} = require('standardwebhooks');
    const event = id => attempt => {
      const seconds = Math.floor(Date.now() / 1000) + attempt;
      const body = '{"type":"invoice.paid"}';
      const signature = new Webhook(secret).sign(id, new Date(seconds * 1000), body);
      return {headers: {...json, 'webhook-id': id, 'webhook-timestamp': seconds, 'webhook-signature': signature}, body};
    };
    return {msg_1: event('msg_1'), msg_2: event('msg_2')};
  },
  cloudevents() {
    const {CloudEvent, HTTP} = require('cloudevents');
    const event = (encode, source, id) => attempt => {
      const {headers, body} = encode(new CloudEvent({id, source, type: 'order.paid', data: {attempt}}));
      return {headers: {...headers, authorization: `Bearer ${secret}`}, body};
    };
    return {
      '/a;v=1 1': event(HTTP.binary, '/a;v=1', '1'),
      '/b 1': event(HTTP.binary, '/b', '1'),
      '/a 2': event(HTTP.structured, '/a', '2'),
      '/b 2': event(HTTP.structured, '/b', '2'),
    };
  },
};

const events = Object.entries(senders[sender]()).map(([name, attempt]) => [name, [attempt(0), attempt(1)]]);
console.log(JSON.stringify(Object.fromEntries(events)));
