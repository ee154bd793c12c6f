<?php
// The application of ../../README.md for PHP.
function gate($script) {
    while (!file_exists("../gate-{$script['id']}")) usleep(5000);
}

if (str_starts_with($_SERVER['REQUEST_URI'], '/item/')) {
    usleep(1000 * $_SERVER['QUERY_STRING']);
    exit(strtok($_SERVER['REQUEST_URI'], '?'));
}

parse_str($_SERVER['HTTP_X_SCRIPT'], $script);
$seen = http_build_query([
    'id' => $script['id'], 'method' => $_SERVER['REQUEST_METHOD'], 'target' => $_SERVER['REQUEST_URI'],
    'version' => $_SERVER['SERVER_PROTOCOL'], 'client' => $_SERVER['REMOTE_ADDR'],
    'body' => sha1(isset($script['unread']) ? '' : file_get_contents('php://input')),
]);
foreach (getallheaders() as $name => $value) $seen .= '&field=' . urlencode("$name:$value");
file_put_contents('../seen', "$seen\n", FILE_APPEND | LOCK_EX);
if (isset($script['wait'])) gate($script);

header('X-Release: ' . getenv('RELEASE'));
foreach (array_filter(explode("\n", $script['fields'] ?? '')) as $line) header($line, false);
if (isset($script['pad'])) header('X-Pad: ' . str_repeat('p', $script['pad']));
if (!isset($script['stream'])) header("Content-Length: {$script['size']}");
http_response_code($script['status']);
while (ob_get_level()) ob_end_flush();
if (isset($script['gate'])) {
    echo 'first';
    flush();
    gate($script);
}
echo str_pad('', $script['size'], '0123456789');
if (isset($script['stream'])) flush();
