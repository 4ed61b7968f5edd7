// The web application that visitors.js visits. It never closes a WebSocket or an event stream itself.
const server = require('http').createServer({requestTimeout: 0}, (request, response) => {
  if (request.url == '/events') {
    response.writeHead(200, {'Content-Type': 'text/event-stream', 'X-Accel-Buffering': 'no'}).write('data: hello\n\n');
    const ticker = setInterval(() => response.write('data: tick\n\n'), 1000);
    response.on('close', () => clearInterval(ticker));
  } else if (request.url == '/slow') {
    setTimeout(() => response.end('done'), 20000);
  } else {
    let size = 0;
    request.on('data', data => size += data.length).on('end', () => response.end(String(size)));
  }
});
server.on('upgrade', (_, socket) => {
  socket.on('error', () => {}).on('end', () => socket.end()).resume();
  socket.write('HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\n');
});
server.listen(process.env.PORT);
