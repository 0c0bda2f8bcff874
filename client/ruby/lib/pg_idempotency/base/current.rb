# Keeps track of which request the current thread or fiber belongs to.
class PgIdempotency
  # The threads and fibers that a handler starts belong to the handler's request too.
  module Current
    # context is request.idempotency. attempt is nil unless the request has own commits and a key.
    Request = Struct.new(:context, :attempt)

    # From Ruby 3.2 on, a new thread or fiber inherits the storage of its parent.
    module InFiberStorage
      def request = Fiber[:pg_idempotency]

      def with(request)
        previous = Fiber[:pg_idempotency]
        Fiber[:pg_idempotency] = request
        yield
      ensure
        Fiber[:pg_idempotency] = previous
      end
    end

    # Before Ruby 3.2, a new thread inherits only the ThreadGroup of its parent.
    class Group < ThreadGroup
      # outer is the group that the creating thread was in before this group.
      attr_reader :request, :outer

      # Returns the innermost group of this class around the current thread, or nil.
      def self.nearest
        group = Thread.current.group
        group = group.outer while group.is_a?(Group) && !group.is_a?(self)
        group if group.is_a?(self)
      end

      def initialize(request = Current.request)
        super()
        @outer = Thread.current.group
        @request = request
      end
    end

    module InThreadGroup
      def request
        own = Thread.current[:pg_idempotency]
        own ? own.first : Group.nearest&.request
      end

      def with(request, &block)
        previous = Thread.current[:pg_idempotency]
        Thread.current[:pg_idempotency] = [request]
        in_group(request, &block)
      ensure
        Thread.current[:pg_idempotency] = previous
      end

      private

      def in_group(request)
        previous = Thread.current.group
        return yield if previous.enclosed? # no thread can leave such a group
        return yield if Fiber.scheduler # the fibers of this thread serve different requests

        begin
          Group.new(request).add(Thread.current)
          yield
        ensure
          previous.add(Thread.current)
        end
      end
    end

    extend(Fiber.respond_to?(:[]) ? InFiberStorage : InThreadGroup)
  end
end
