# cart.py in Ruby, with its standard library alone.

require 'json'
require 'socket'
require 'uri'

CARTS = Hash.new { |carts, customer| carts[customer] = Hash.new(0) } # how many of each item
LOCK = Mutex.new

def add(customer, request)
  item = request['item'] or raise ArgumentError, 'want an item, such as {"item": "tea"}'
  CARTS[customer][item] += request.fetch('n', 1)
end

def answer(path, customer, body)
  request = JSON.parse(body)
  case path
  when '/cart.Add' then add(customer, request)
  when '/cart.Show' # only returns the cart
  else return 501, { detail: "there is no #{path.delete_prefix('/')}" }
  end
  [200, { items: CARTS[customer], served_by: Process.pid }]
rescue ArgumentError, TypeError, NoMethodError, JSON::ParserError => e
  [400, { detail: e.message }]
end

# Serves the calls that come on one connection.
def serve(client)
  while (line = client.gets)
    headers = {}
    while (field = client.gets.chomp) != ''
      name, value = field.split(':', 2)
      headers[name.downcase] = value.strip
    end
    customer = URI::DEFAULT_PARSER.unescape(headers.fetch('mesh-key', ''))
    body = client.read(headers.fetch('content-length', 0).to_i)
    status, value = LOCK.synchronize { answer(line.split[1], customer, body) }
    text = JSON.generate(value)
    client.write("HTTP/1.1 #{status} \r\nContent-Type: application/json\r\nContent-Length: #{text.bytesize}\r\n\r\n#{text}")
  end
ensure
  client.close
end

server = TCPServer.new('127.0.0.1', ENV.fetch('PORT', 3000).to_i)
loop { Thread.new(server.accept) { |client| serve(client) } }
