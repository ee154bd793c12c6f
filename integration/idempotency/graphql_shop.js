// The `./shop` of docs/tokens-and-graphql.md. The query `orders` returns how often `order` was executed.
const { GraphQLError } = require('graphql');

let orders = 0;

exports.findUser = async authorization => (authorization?.startsWith('Bearer valid') ? { id: 7 } : null);

exports.typeDefs = `
  type Order { id: Int }
  type Query { orders: Int }
  type Mutation {
    order(item: String!): Order
    applyStaffDiscount(status: Int, code: String = "FORBIDDEN"): Boolean!
  }`;

exports.resolvers = {
  Query: { orders: () => orders },
  Mutation: {
    order(_, __, { user }) {
      if (!user) throw new GraphQLError('Invalid token', { extensions: { code: 'UNAUTHENTICATED' } });
      return { id: ++orders };
    },
    applyStaffDiscount(_, { status, code }) {
      throw new GraphQLError('Not staff', { extensions: { code, ...(status && { http: { status } }) } });
    },
  },
};
