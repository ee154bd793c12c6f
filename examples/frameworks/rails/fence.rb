# Commits each fenced request together with its mark. Add it with `config.middleware.use Fence`.
class Fence
  FENCED_PATHS = ["/payments"].freeze # prefixes
  REQUIRE_CLAIM = ENV.key?("REQUIRE_CLAIM")
  FREES_KEY = [401, 403, 404, 405, 409, 421, 425, 429].freeze
  MARK = <<~SQL.freeze
    SELECT outrider.mark(:claim, :status, decode(:body, 'hex'), :fields)
    WHERE :status < 300 OR pg_current_xact_id_if_assigned() IS NOT NULL
  SQL

  # After a deadlock, Rails discards the connection. An action's retry would commit on another one, unmarked.
  # So that error becomes one that actions do not rescue.
  Aborted = Class.new(Exception)

  # Makes an action's own transactions savepoints. `joinable: false` would run after_commit too early.
  module Savepoints
    attr_accessor :fenced_transaction

    def transaction(**options, &block)
      options[:requires_new] = true if current_transaction.equal?(fenced_transaction)
      super(**options, &block)
    rescue ActiveRecord::TransactionRollbackError
      raise Aborted if fenced_transaction

      raise
    end
  end

  def initialize(app)
    @app = app
  end

  def call(env)
    claim = env["HTTP_OUTRIDER_CLAIM"]
    return @app.call(env) unless claim || fenced?(ActionDispatch::Request.new(env))
    raise "the request has no Outrider-Claim" if REQUIRE_CLAIM && !claim

    db = ActiveRecord::Base.connection.extend(Savepoints)
    status = headers = body = nil
    db.transaction(requires_new: true) do
      db.fenced_transaction = db.current_transaction
      status, headers, parts = @app.call(env)
      body = read(parts)
      raise ActiveRecord::Rollback if status >= 500 || FREES_KEY.include?(status)

      # Both statements fail if the action has swallowed an error that aborted the transaction.
      db.execute(claim ? mark(claim, status, headers, body) : "SELECT 1")
    end
    [status, headers, [body]]
  rescue Aborted => e
    raise e.cause
  ensure
    db&.fenced_transaction = nil
  end

  private

  # `method` ignores a form's _method, as the sidecar does. The router ignores doubled slashes.
  def fenced?(request)
    %w[POST PATCH].include?(request.method) && request.path.squeeze("/").start_with?(*FENCED_PATHS)
  end

  def read(parts)
    parts.to_enum.map(&:b).join
  ensure
    parts.close if parts.respond_to?(:close)
  end

  def mark(claim, status, headers, body)
    fields = headers.to_h.transform_values { |value| Array(value).join("\n").split("\n") }
    values = { claim: claim, status: status, body: body.unpack1("H*"), fields: fields.to_json }
    ActiveRecord::Base.sanitize_sql([MARK, values])
  end
end
