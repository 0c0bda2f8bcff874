# Keeps the files of Active Storage consistent with the rows that a request with a key commits.
class PgIdempotency
  module Compat
    # A file is uploaded before its row commits, and deleted only after its row is gone for good.
    module Attachments
      # Active Storage uploads in after_commit, but the success of a request depends on the file.
      # So we upload where the handler commits. The records are those of that transaction.
      def self.upload(records)
        records.grep(Attachment).each do |attachment|
          owner = attachment.association(:record).target
          next unless owner.respond_to?(:attachment_changes) && owner.persisted?

          owner.attachment_changes.delete(attachment.name.to_s).try(:upload)
        end
      end

      # Marks the instances of ActiveStorage::Attachment, so that we need not load that class.
      module Attachment; end

      # Extends ActiveStorage::Blob.
      module Blob
        # A failed request deletes its upload only if the blob's key is random, because a key that
        # the application has chosen can belong to a concurrent request too.
        RANDOM_KEY = /\A[0-9a-z]{28}\z/

        def upload_without_unfurling(...)
          if RANDOM_KEY.match?(key)
            keyed_adapter&.add_transaction_record(
              Undo.new { service.delete(key) unless key_in_use? }
            )
          end
          super
        end

        # purge destroys the row and then calls delete. We delete the file only after the real
        # commit.
        def delete
          adapter = keyed_adapter
          return super unless adapter && destroyed?

          Block.add(adapter, -> { super() unless key_in_use? })
        end

        # Waits for the real commit, because an earlier job would still find the attachment and keep
        # the blob.
        def purge_later
          adapter = keyed_adapter or return super

          Block.add(adapter, -> { super() })
        end

        private

        def key_in_use? = self.class.uncached { self.class.unscoped.exists?(key: key) }

        # Returns the connection of the blobs if a keyed handler runs on it, and otherwise nil.
        def keyed_adapter
          adapter = Compat.active_connection_of(self.class.connection_pool)
          adapter if Compat.guard_of(adapter)
        end
      end

      # Looks like a record to a transaction, and calls its block if the whole request rolls back.
      class Undo
        def initialize(&block)
          @block = block
        end

        def trigger_transactional_callbacks? = false
        def before_committed! = nil
        def committed!(**) = nil

        def rolledback!(force_restore_state: false, **)
          @block.call if force_restore_state
        end
      end
    end
  end

  ActiveSupport.on_load(:active_storage_attachment) { include Compat::Attachments::Attachment }
  ActiveSupport.on_load(:active_storage_blob) { prepend Compat::Attachments::Blob }
end
