# Active Storage: the files in the storage fit the rows that a request has committed.
require_relative 'test_helper'

class AttachmentsTest < RequestTest
  ActiveRecord::Migration.verbose = false
  load ActiveStorage::Engine.root.join('db/migrate/20170806125915_create_active_storage_tables.rb')
                            .to_s
  CreateActiveStorageTables.new.change
  ActiveRecord::Base.connection_pool.release_connection
  OBSERVER.exec('CREATE TABLE invoices (id serial PRIMARY KEY, state text)')

  class Invoice < ActiveRecord::Base
    has_one_attached :pdf
    has_many_attached :pages
    validates :state, exclusion: %w[invalid]
  end

  # attached has the contents of the attachments, and files has those of all files in the storage.
  Result = Struct.new(:status, :attached, :files, :jobs)

  # The Result of each handler without a key. Two tests compare theirs with it.
  def self.plain_results = @plain_results ||= {}

  def self.file(text, **options) = { io: StringIO.new(text), filename: 'a.txt', **options }

  # Each handler gets an invoice with the file "old".
  {
    reload: ->(invoice) { invoice.pdf.attach(file('new')) && invoice.reload },
    with_lock: lambda do |invoice|
      invoice.pdf.attach(file('new'))
      invoice.with_lock { invoice.update!(state: 'sent') }
    end,
    another_instance: lambda do |invoice|
      Invoice.find(invoice.id).update!(state: 'sent')
      invoice.pdf.attach(file('new'))
      Invoice.find(invoice.id).update!(state: 'paid')
    end,
    a_closed_file: lambda do |invoice|
      Tempfile.create do |io|
        io.write('new')
        invoice.pdf.attach(io: io.tap(&:rewind), filename: 'a.txt')
      end
    end,
    a_download: lambda do |invoice|
      invoice.pdf.attach(file('new'))
      invoice.pages.attach(file("copy of #{invoice.pdf.download}"))
    end,
    a_new_record: ->(_invoice) { Invoice.create!(pdf: file('new'), pages: [file('one')]).reload },
    many_files: lambda do |invoice|
      invoice.pages.attach(file('one'), file('two'))
      invoice.pages.attach(file('three'))
      invoice.reload
    end,
    a_transaction: lambda do |invoice|
      Invoice.transaction do
        Invoice.transaction(requires_new: true) { invoice.pdf.attach(file('new')) }
      end
      invoice.reload
    end,
    a_rollback: lambda do |invoice|
      Invoice.transaction { invoice.pdf.attach(file('new')) && raise(ActiveRecord::Rollback) }
    end,
    a_second_try_after_a_validation: lambda do |invoice|
      invoice.update!(state: 'sent')
      Invoice.transaction { invoice.update(pdf: file('new'), state: 'invalid') }
      invoice.update!(state: 'paid') && invoice.reload
    end,
    two_replacements: lambda do |invoice|
      invoice.pdf.attach(file('first'))
      invoice.reload.pdf.attach(file('second'))
    end,
    a_removal: ->(invoice) { invoice.update!(pdf: nil) },
    a_purge: ->(invoice) { invoice.pdf.purge },
    a_purge_of_a_new_file: ->(invoice) { invoice.pages.attach(file('one')) && invoice.pages.purge },
    a_purge_in_a_job: ->(invoice) { invoice.pdf.purge_later },
    a_key_that_is_used_again: lambda do |invoice|
      key = invoice.pdf.key
      invoice.pdf.purge
      invoice.reload.pdf.attach(file('new', key: key))
    end
  }.each do |name, work|
    define_method("test_#{name}_leaves_the_same_files_as_without_a_key") do
      plain = plain_result(name, work)
      keyed = result_of { |invoice| work.call(invoice) }
      assert_equal 201, plain.status, log
      assert_equal plain.to_a.first(3), keyed.to_a.first(3), log
      assert_equal plain.jobs.grep(/Purge/), keyed.jobs.grep(/Purge/)
      refute_includes log, 'failed'
    end

    next if name == :a_key_that_is_used_again # the storage cannot take back an overwrite

    define_method("test_#{name}_changes_no_file_if_the_response_is_an_error") do
      result = result_of do |invoice|
        work.call(invoice)
        head :conflict
      end
      assert_equal [409, %w[old], %w[old], []], result.to_a, log
    end
  end

  def test_an_outage_of_the_storage_fails_the_request_and_its_retry_uploads
    key = new_key
    attach = proc { |invoice| invoice.pdf.attach(AttachmentsTest.file('new')) }
    invoice = new_invoice
    failed = during_outage { result_of(key: key, invoice: invoice, &attach) }
    assert_equal [500, %w[old]], [failed.status, failed.attached]
    retried = result_of(key: key, invoice: invoice, &attach)
    assert_equal [201, %w[new]], [retried.status, retried.attached]
  end

  def test_a_handler_can_rescue_an_outage_of_the_storage
    invoice = new_invoice
    result = during_outage do
      result_of(invoice: invoice) do |found|
        found.pages.attach(AttachmentsTest.file('one'))
      rescue IOError
        found.pages.detach
        head :accepted
      end
    end
    assert_equal [202, %w[old]], [result.status, result.attached]
  end

  def test_a_handler_can_attach_the_upload_of_the_request
    upload = { 'CONTENT_TYPE' => 'multipart/form-data; boundary=x',
               input: "--x\r\nContent-Disposition: form-data; name=\"page\"; filename=\"a\"\r\n" \
                      "\r\none\r\n--x--\r\n" }
    result = result_of(env: upload) { |invoice| invoice.pages.attach(params[:page]) }
    assert_equal [201, %w[old one], %w[old one]], result.to_a.first(3)
  end

  def test_a_step_uploads_its_file
    result = result_of(path: '/payments') do |invoice|
      step('attach') { invoice.pages.attach(AttachmentsTest.file('one')) && invoice.reload.id }
    end
    assert_equal [201, %w[old one]], [result.status, result.attached]
  end

  def test_a_rollback_keeps_a_file_whose_key_another_request_could_use
    result = result_of do |invoice|
      invoice.pages.attach(AttachmentsTest.file('one', key: 'invoices/1'))
      head :conflict
    end
    assert_equal [%w[old], %w[old one]], [result.attached, result.files]
  end

  private

  def jobs = ActiveJob::Base.queue_adapter.enqueued_jobs
  def storage = ActiveStorage::Blob.service

  def new_invoice
    OBSERVER.exec('DELETE FROM active_storage_attachments; DELETE FROM active_storage_blobs')
    FileUtils.rm_r(Dir["#{Shop::FILES}/*"])
    Invoice.create!(pdf: AttachmentsTest.file('old')).tap { jobs.clear }
  end

  # Runs the block in a controller, with the invoice.
  def result_of(path: '/items', invoice: new_invoice, **options, &work)
    response = post(path, **options) { instance_exec(Invoice.find(invoice.id), &work) }
    keys = observe(
      'SELECT key FROM active_storage_attachments JOIN active_storage_blobs AS b ON b.id = blob_id'
    )
    attached = keys.map { |key| storage.exist?(key) ? storage.download(key) : 'no file' }
    files = Dir["#{Shop::FILES}/**/*"].select { |name| File.file?(name) }.map do |name|
      File.read(name)
    end
    Result.new(response.status, attached.sort, files.sort, jobs.map { |job| job[:job].name })
  end

  def plain_result(name, work)
    AttachmentsTest.plain_results[name] ||= result_of(key: nil) { |invoice| work.call(invoice) }
  end

  def during_outage
    storage.define_singleton_method(:upload) { |*, **| raise IOError, 'the storage is down' }
    yield
  ensure
    storage.singleton_class.remove_method(:upload)
  end
end
