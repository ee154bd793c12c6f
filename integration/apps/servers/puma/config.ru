# The application of ../README.md for Rack.
require "digest/sha1"
require "uri"

gate = ->(script) { sleep 0.005 until File.exist?("gate-#{script["id"]}") }

record = lambda do |env, script|
  fields = env.select { |key, _| key.match?(/\A(HTTP|CONTENT)_/) && key != "HTTP_VERSION" }
  seen = { id: script["id"], method: env["REQUEST_METHOD"], target: env["REQUEST_URI"],
           version: env["HTTP_VERSION"], client: env["REMOTE_ADDR"],
           body: Digest::SHA1.hexdigest(script["unread"] ? "" : env["rack.input"].read),
           field: fields.map { |key, value| "#{key.delete_prefix("HTTP_").tr("_", "-")}:#{value}" } }
  File.write("seen", "#{URI.encode_www_form(seen)}\n", mode: "a")
end

echo = lambda do |socket|
  socket.write("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
  Thread.new do
    IO.copy_stream(socket, socket)
  ensure
    socket.close
  end
  [-1, {}, []]
end

run(lambda do |env|
  if env["PATH_INFO"].start_with?("/item/")
    sleep env["QUERY_STRING"].to_i / 1000.0
    next [200, { "Content-Length" => env["PATH_INFO"].size.to_s }, [env["PATH_INFO"]]]
  end

  script = URI.decode_www_form(env["HTTP_X_SCRIPT"]).to_h
  record.call(env, script)
  next echo.call(env["rack.hijack"].call) if env["HTTP_UPGRADE"] == "websocket"

  gate.call(script) if script["wait"]
  size = script["size"].to_i
  fields = { "X-Release" => "release-1" }
  script.fetch("fields", "").each_line(chomp: true) do |line|
    name, value = line.split(": ", 2)
    fields[name] = [*fields[name], value].join("\n")
  end
  fields["X-Pad"] = "p" * script["pad"].to_i if script["pad"]
  fields["Content-Length"] = size.to_s unless script["stream"]
  body = Enumerator.new do |out|
    if script["gate"]
      out << "first"
      gate.call(script)
      raise IOError, "the script asks for a crash" if script["crash"]
    end
    out << "".ljust(size, "0123456789")
  end
  [script["status"].to_i, fields, body]
end)
