# Makes JSON, forms and uploads from a seed. Some of them are damaged.
class RandomRequests
  Request = Struct.new(:target, :content_type, :body, :ignore)

  # There are few of each, so that names repeat and pointers match.
  MEMBERS = ['a', 'b', '0', '', '\u0061', '\n\u001f\/', "\u00e9", '\ud83d\ude00', '\ufb33'].freeze
  NAMES = ['a', 'b', '[]', '[0]', '[a]', '[', ']', '%22', "\u00e9", '_csrf'].map(&:b).freeze
  NOISE = (NAMES + ['%', '%41', '%0A', '+', '&', '=', ';', '"', '\\', '/', "'", ' ', ',', "\r\n",
                    "\r\n\r\n", '--', "\r\n--B", "\0", "\xff", '\ud800', '/**/'].map(&:b)).freeze
  POINTERS = %w[/a /b /a/b /*/a /0/a /a/0/b /a/*/a].freeze

  def initialize(seed)
    @random = Random.new(seed)
  end

  def next
    type, body = send(pick(%i[document numbers form upload]))
    body = damaged(body.b) if @random.rand < 0.25
    Request.new("/a#{pick(['', '?', '?b=1', '??'])}", type, body.b, some(2) { pick(POINTERS) })
  end

  private

  def pick(values) = values.sample(random: @random)
  def some(most, &block) = Array.new(@random.rand(0..most), &block)
  def text(pieces, most) = some(most) { pick(pieces) }.join.b

  def digits(most) = @random.rand(10**@random.rand(1..most))
  def document = ['application/json', value(3)]
  def numbers = ['text/plain', "[#{Array.new(40) { number }.join(', ')}]"]

  def value(depth)
    case depth.zero? ? 2 : @random.rand(3)
    when 0 then "{#{some(3) { %("#{pick(MEMBERS)}" :#{value(depth - 1)}) }.join(',')}}"
    when 1 then "[ #{some(3) { value(depth - 1) }.join(',')}]"
    else pick(['null', 'true', number, %("#{pick(MEMBERS)}")])
    end
  end

  def number
    case @random.rand(4)
    when 0 then "#{pick(['', '-'])}#{digits(24)}"
    when 1 then "#{@random.rand(10)}.#{@random.rand(10**17)}e#{pick([@random.rand(-330..300), -6])}"
    when 2 then "#{pick(['', '-'])}#{pick([0, digits(10)])}.#{'0' * @random.rand(8)}#{digits(10)}"
    else near_the_middle_of_two_doubles
    end
  end

  def near_the_middle_of_two_doubles
    places = @random.rand(1..1075)
    middle = ((@random.rand((2**52)...(2**53)) * 2) + 1) * (5**places)
    "#{(middle * 10) + @random.rand(-1..1)}e-#{places + 1}"
  end

  def form
    pairs = some(8) { [text(NAMES, 3), text(NOISE, 3)].join('=') }
    ['application/x-www-form-urlencoded', pairs.join('&')]
  end

  def upload
    type = pick(%w[multipart/form-data multipart/form-data Multipart/Form-Data multipart/mixed])
    [type + pick(['; boundary=B', ';a="b;c"; Boundary="B"']), "#{some(4) { part }.join}--B--\r\n"]
  end

  def part
    name = pick(['; name="X"', ';NAME = X ']).b.sub('X') { text(NAMES, 3) }
    file = pick(['', '; filename="X"', '; filename=X', "; filename*=UTF-8''X"]).b
    file = file.sub('X') { text(NOISE, 2) }
    ["--B\r\nContent-Disposition: form-data", name, file, "\r\n\r\n", text(NOISE, 2), "\r\n"].join
  end

  def damaged(body)
    position = @random.rand(0..body.size)
    body[0, position] + text(NOISE, 2) + body[(position + @random.rand(0..2))..].to_s
  end
end
