# Makes programs from a seed. A program is plain data, which JSON can print and read.
module RandomHandlers
  class Generator
    NAMES = %w[a b c d e f].freeze # few, so that writes collide
    SAVEPOINTS = ['sp', 'statement', 'handler', 'with space'].freeze
    SETTINGS = %w[flag role search_path set_config].freeze
    RESPONSES = { 'json' => 12, 'page' => 2, 'binary' => 1, 'stream' => 1, 'empty' => 1,
                  'see_other' => 2, 'temporary_redirect' => 1, 'conflict' => 2, 'busy' => 1 }.freeze

    # The weights of the actions.
    LEAVES = { 'create' => 10, 'insert' => 10, 'hook' => 6, 'audited' => 4, 'update' => 4,
               'delete' => 4, 'read' => 10, 'link' => 8, 'copy' => 4, 'two_statements' => 4,
               'asynchronous' => 3, 'unread' => 2, 'set_local' => 6, 'show' => 6, 'thread' => 1,
               'unjoined_thread' => 1, 'fail' => 4, 'fail_in_driver' => 2, 'raise' => 1,
               'many' => 0.2, 'sql_commit' => 0.1, 'serializable' => 0.1 }.freeze
    BLOCKS = { 'rescue' => 8, 'transaction' => 12, 'rollback' => 6 }.freeze
    OUTSIDE = { 'locked' => 2, 'isolated' => 1 }.freeze
    INSIDE = { 'new_transaction' => 10, 'savepoint' => 8, 'undone_savepoint' => 8,
               'cursor' => 8 }.freeze
    TRANSACTIONS = %w[transaction rollback isolated new_transaction].freeze
    DEPTH_MAX = 3

    Place = Struct.new(:depth, :transactions)

    def initialize(seed)
      @random = Random.new(seed)
    end

    # A deferred constraint changes the table, so such programs come in a row.
    def program(number)
      in_steps = chance?(0.1)
      actions = in_steps ? steps : with_accident(actions(Place.new(0, 0)))
      { 'actions' => actions, 'response' => weighted(RESPONSES), 'in_steps' => in_steps,
        'deferred' => number % 200 >= 170 }
    end

    private

    def chance?(probability) = @random.rand < probability
    def pick(values) = values.sample(random: @random)

    def weighted(weights)
      rest = @random.rand * weights.values.sum
      weights.find { |_, weight| (rest -= weight).negative? }.first
    end

    def with_accident(actions)
      return actions unless chance?(0.005)

      actions.insert(@random.rand(0..actions.size), { 'do' => 'conflict' })
    end

    def steps
      Array.new(@random.rand(1..3)) do |number|
        { 'do' => 'step', 'name' => "step #{number}", 'actions' => actions(Place.new(1, 0)) }
      end
    end

    # Most errors are rescued, so that most programs reach their end.
    def actions(place)
      Array.new(@random.rand(1..(place.depth.zero? ? 5 : 3))) do
        one = action(place)
        is_rescued = chance?(place.transactions.zero? ? 0.7 : 0.2)
        is_rescued ? { 'do' => 'rescue', 'actions' => [one] } : one
      end
    end

    def action(place)
      kind = weighted(kinds_at(place))
      case kind
      when 'set_local' then { 'do' => kind, 'name' => pick(SETTINGS) }
      when 'cursor', *LEAVES.keys
        { 'do' => kind, 'name' => pick(NAMES), 'other' => pick(NAMES) }
      when 'savepoint', 'undone_savepoint' then savepoint(kind, place)
      else { 'do' => kind, 'actions' => actions(inside(place, kind)) }
      end
    end

    def kinds_at(place)
      return LEAVES if place.depth >= DEPTH_MAX

      LEAVES.merge(BLOCKS, place.transactions.zero? ? OUTSIDE : INSIDE)
    end

    def inside(place, kind)
      Place.new(place.depth + 1, place.transactions + (TRANSACTIONS.include?(kind) ? 1 : 0))
    end

    # Without the gem, Active Record has no second savepoint there.
    def savepoint(kind, place)
      if place.transactions == 1 && chance?(0.3)
        { 'do' => kind, 'name' => 'active_record_2', 'actions' => actions(Place.new(DEPTH_MAX, 1)) }
      else
        { 'do' => kind, 'name' => pick(SAVEPOINTS), 'actions' => actions(inside(place, kind)) }
      end
    end
  end
end
