# The native handlers of the service on Rails, and the form for ../../forms.sh.
class Effect < ActiveRecord::Base
  self.table_name = 'conformance.effects'
end

class Customer < ActiveRecord::Base
  self.table_name = 'conformance.customers'
end

class EffectWithJob < Effect
  after_commit { self.class.connection.execute('SELECT conformance.job()') }
end

class NativeController < ActionController::API
  class Refused < StandardError; end

  rescue_from(Refused) { render json: { code: 'refused' }, status: :conflict }
  before_action do
    response.content_type = request.headers['Response-Type'] if request.headers['Response-Type']
  end
  before_action(only: %i[json text html redirect empty file stream refused]) { write('order') }

  def json = render(json: { name: 'order' }, status: :created)
  def text = render(plain: 'OK')
  def html = render(html: "<h1>Thanks, Zo\u00EB</h1>".html_safe)
  def redirect = redirect_to('/thanks', status: :see_other)
  def empty = head(:ok)
  def file = send_file(File.expand_path('../common/orders.csv', __dir__))
  def refused = raise(Refused)

  def known
    render(plain: 'known')
    write('order') unless performed?
  end

  def stream
    self.response_body = Enumerator.new { |lines| 100.times { |n| lines << "#{n}\n" } }
    response.content_type = 'text/plain'
  end

  def missing
    Effect.transaction do
      write('order')
      Customer.find('missing')
    end
  end

  def transactions
    Effect.transaction do
      write('undone')
      raise ActiveRecord::Rollback
    end
    write('kept')
    Array.new(3) { Thread.new { Effect.connection_pool.with_connection { write('parallel') } } }
         .each(&:join)
    json
  end

  def errors
    write('order')
    ['NO STATEMENT', 'SELECT 1 / 0'].each do |statement|
      suppress(ActiveRecord::StatementInvalid) { Effect.connection.execute(statement) }
    end
    Customer.create!(name: 'found')
  rescue ActiveRecord::RecordNotUnique
    write(Customer.take!.name)
    json
  end

  def job
    EffectWithJob.create!(name: 'order')
    json
  end

  def upload
    write(params[:file].read)
    json
  end

  private

  def write(name)
    statement = request.headers['Statement']
    Effect.transaction do
      Effect.create!(name: name)
      Effect.connection.execute(statement) if statement
    end
  end
end

# The form has the key in a hidden field.
class FormsController < ActionController::Base
  def new
    render inline: '<%= form_with url: "/form" do |form| %><%= idempotency_field %><%= ' \
                   'form.text_field :sku %><%= form.button %><% end %>'
  end

  def create
    Effect.create!(name: params[:sku])
    redirect_to '/thanks', notice: "You ordered #{params[:sku]}."
  end

  def thanks = render(inline: 'Thanks! <%= notice %>')
end
