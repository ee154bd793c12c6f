// Reports an invalid token and an unknown persisted query with statuses that release the idempotency key.
// ./shop is your own code. See docs/tokens-and-graphql.md.
const { ApolloServer } = require('@apollo/server');
const { startStandaloneServer } = require('@apollo/server/standalone');
const { GraphQLError } = require('graphql');
const { typeDefs, resolvers, findUser } = require('./shop');

// Send 401 for an invalid token, before any resolver runs.
async function context({ req }) {
  const user = await findUser(req.headers.authorization);
  if (user) return { user };
  throw new GraphQLError('Invalid token', { extensions: { code: 'UNAUTHENTICATED', http: { status: 401 } } });
}

// Send 404 for an unknown persisted query. Without an operation, no resolver has run.
const unknownQueryIs404 = {
  requestDidStart: async () => ({
    async willSendResponse({ operation, errors, response }) {
      if (!operation && errors?.[0].extensions.code === 'PERSISTED_QUERY_NOT_FOUND') response.http.status = 404;
    },
  }),
};

const server = new ApolloServer({ typeDefs, resolvers, plugins: [unknownQueryIs404] });
startStandaloneServer(server, { context, listen: { host: '127.0.0.1', port: 4000 } });
