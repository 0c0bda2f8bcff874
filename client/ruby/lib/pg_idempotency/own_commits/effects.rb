# Marks the key before Rails has an effect outside of the database, such as a job or an email. Also
# makes a task in a thread pool belong to the request that has posted the task.
require 'concurrent'
require 'pg_idempotency/base/compat/own_commits'
require 'pg_idempotency/base/current'
require 'pg_idempotency/own_commits/attempt'

class PgIdempotency
  class OwnCommits
    module Effects
      NOTIFICATIONS = %w[enqueue.active_job enqueue_at.active_job enqueue_all.active_job
                         deliver.action_mailer].freeze

      def self.install
        NOTIFICATIONS.each { |name| ActiveSupport::Notifications.subscribe(name, Subscriber) }
        Compat::OwnCommits.before_commit_callbacks { Attempt.current&.mark }
        [Concurrent::ThreadPoolExecutor, Concurrent::SingleThreadExecutor].each do |executor|
          executor.prepend(Executor)
        end
      end

      module Subscriber
        def self.start(*) = Attempt.current&.mark
        def self.finish(*) = nil
      end

      # A thread of a pool works for the request that gives it a task, and not for the one that has
      # started it. Futures, promises and load_async use these pools.
      module Executor
        def post(*arguments, &task)
          return super unless task

          request = Current.request
          super(*arguments) { |*values| Current.with(request) { task.call(*values) } }
        end
      end
    end
  end
end
