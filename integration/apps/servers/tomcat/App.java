// The application of ../README.md as a servlet.
import static java.nio.charset.StandardCharsets.UTF_8;

import jakarta.servlet.http.*;
import java.io.IOException;
import java.net.*;
import java.nio.file.*;
import java.security.*;
import java.util.*;
import java.util.concurrent.locks.LockSupport;

public class App extends HttpServlet {
    @Override
    protected void service(HttpServletRequest request, HttpServletResponse response) throws IOException {
        if (request.getRequestURI().startsWith("/item/")) {
            LockSupport.parkNanos(1_000_000 * Long.parseLong(request.getQueryString()));
            response.getOutputStream().print(request.getRequestURI());
            return;
        }
        var script = new HashMap<String, String>();
        for (String pair : request.getHeader("X-Script").split("&"))
            script.put(pair.split("=")[0], URLDecoder.decode(pair.split("=")[1], UTF_8));
        record(request, script);
        if (script.containsKey("wait")) gate(script);
        int size = Integer.parseInt(script.get("size"));
        response.setStatus(Integer.parseInt(script.get("status")));
        response.addHeader("X-Release", getInitParameter("release"));
        script.getOrDefault("fields", "").lines().map(line -> line.split(": ", 2))
            .forEach(field -> response.addHeader(field[0], field[1]));
        if (script.containsKey("pad")) response.addHeader("X-Pad", "p".repeat(Integer.parseInt(script.get("pad"))));
        if (!script.containsKey("stream")) response.setContentLength(size);
        if (script.containsKey("trailer")) response.setTrailerFields(() -> Map.of("Server-Timing", "db;dur=53"));
        var out = response.getOutputStream();
        if (script.containsKey("gate")) {
            out.print("first");
            out.flush();
            gate(script);
            if (script.containsKey("crash")) throw new IOException("the script asks for a crash");
        }
        out.write("0123456789".repeat(size / 10 + 1).getBytes(UTF_8), 0, size);
        if (script.containsKey("stream")) out.flush();
    }

    static void gate(Map<String, String> script) {
        while (!Files.exists(Path.of("gate-" + script.get("id")))) LockSupport.parkNanos(5_000_000);
    }

    static void record(HttpServletRequest request, Map<String, String> script) throws IOException {
        byte[] body = script.containsKey("unread") ? new byte[0] : request.getInputStream().readAllBytes();
        var seen = new StringBuilder("id=" + script.get("id"));
        add(seen, "method", request.getMethod());
        add(seen, "target", request.getRequestURI() + "?" + request.getQueryString());
        add(seen, "version", request.getProtocol());
        add(seen, "client", request.getRemoteAddr());
        add(seen, "url", request.getRequestURL().toString());
        add(seen, "body", sha1(body));
        for (String name : Collections.list(request.getHeaderNames()))
            for (String value : Collections.list(request.getHeaders(name))) add(seen, "field", name + ":" + value);
        if (request.isTrailerFieldsReady())
            request.getTrailerFields().forEach((name, value) -> add(seen, "trailer", name + ":" + value));
        synchronized (App.class) {
            Files.writeString(Path.of("seen"), seen + "\n", StandardOpenOption.APPEND);
        }
    }

    static void add(StringBuilder seen, String key, String value) {
        seen.append('&').append(key).append('=').append(URLEncoder.encode(value, UTF_8));
    }

    static String sha1(byte[] body) throws IOException {
        try {
            return HexFormat.of().formatHex(MessageDigest.getInstance("SHA-1").digest(body));
        } catch (NoSuchAlgorithmException error) {
            throw new IOException(error);
        }
    }
}
